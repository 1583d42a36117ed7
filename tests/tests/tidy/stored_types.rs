//! Each pinned type exists under its listed name, so no renaming changes what checkpoints store.

use tidemill_dataflow::engine::stored_type::PINNED;

use super::code::{code_only, words};
use super::{report, sources};

#[test]
fn types_named_in_snapshots_still_exist() {
    let sources = sources();
    report(&PINNED.iter().filter_map(|(present, _)| missing(present, &sources)).collect::<Vec<_>>());
}

/// Reports a type of Tidemill that its crate does not define.
fn missing(present: &str, sources: &[(String, String)]) -> Option<String> {
    let (folder, name) = present.strip_prefix("tidemill_")?.split_once("::")?;
    let folder = format!("{}/src/", folder.replace('_', "/"));
    let mut own = sources.iter().filter(|(path, text)| path.contains(&folder) && text.contains(name));
    let remedy = "put its new name into dataflow/src/engine/stored_type.rs, beside the old path";
    (!own.any(|(_, text)| defines(text, name))).then(|| format!("{present} does not exist; {remedy}"))
}

/// Returns whether the text derives or implements `Serialize` for a type of this name.
fn defines(text: &str, name: &str) -> bool {
    let code = code_only(text);
    let items = code.split("\n\n").map(|item| words(item).collect::<Vec<_>>());
    let names_it = |pair: &[&str]| ["struct", "enum", "for"].contains(&pair[0]) && pair[1] == name;
    items.into_iter().any(|item| item.contains(&"Serialize") && item.windows(2).any(names_it))
}

#[test]
fn lint_finds_a_renamed_stored_type() {
    let sources =
        [("connectors/kafka/src/a.rs".to_owned(), "#[derive(Serialize)]\nstruct New;\n\nstruct Old;".to_owned())];
    assert_eq!(missing("tidemill_kafka::New", &sources), None);
    assert!(missing("tidemill_kafka::Old", &sources).is_some());
    assert!(missing("tidemill_files::New", &sources).is_some());
}
