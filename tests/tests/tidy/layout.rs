//! The order of the folders of `dataflow`: each imports only from those above it. In every crate, import cycles stay small.

use std::collections::BTreeSet;

use super::imports::{Import, circles, imports};
use super::{report, sources};

const CRATE: &str = "dataflow/src/";

/// Folders and files, from those that know nothing of a job to those that run it. The longest name that fits counts.
const ROWS: [&[&str]; 12] = [
    &[
        "codec/",
        "engine/",
        "erased/",
        "format/",
        "id.rs",
        "key_selector.rs",
        "operator_name.rs",
        "push.rs",
        "record/",
        "record_text.rs",
        "user_error.rs",
    ],
    &["figures/", "support/"],
    &["plan.rs", "plan/"],
    &["state/"],
    &["checkpoint/"],
    &["network/"],
    &["task/"],
    &["exchange/"],
    &["function/"],
    &["files/", "sink/", "source/"],
    &["boxed.rs", "ending.rs", "flow/", "keyed/", "operator/", "pipe.rs"],
    &["harness/", "executor.rs", "executor/", "process/", "runtime.rs", "state_check.rs", "state_check/"],
];

/// The most files that may import each other in a circle.
const CIRCLE_MAX: usize = 8;

/// The simulation is one `World`. Each actor's file has both its part of that state, and its methods.
const SIMULATION: (&str, usize) = ("tests/simulation/src/", 17);

#[test]
fn dataflow_imports_follow_the_layer_order() {
    let imports = imports_below(CRATE, &sources());
    report(&unplaced(&imports));
    report(&upward(&imports));
}

#[test]
fn import_cycles_are_small() {
    let sources = sources();
    let roots = sources.iter().filter_map(|(path, _)| path.strip_suffix("lib.rs"));
    let limit = |root| if root == SIMULATION.0 { SIMULATION.1 } else { CIRCLE_MAX };
    let found = roots.flat_map(|root| large(root, &circles(&imports_below(root, &sources)), limit(root)));
    report(&found.collect::<Vec<_>>());
}

fn imports_below(root: &str, sources: &[(String, String)]) -> BTreeSet<Import> {
    let own = sources.iter().filter_map(|(path, text)| Some((path.strip_prefix(root)?, text.as_str())));
    imports(&own.collect::<Vec<_>>())
}

/// The row of a file; none: the list does not know its folder.
fn row(file: &str) -> Option<usize> {
    let fits = |name: &&str| file == *name || (name.ends_with('/') && file.starts_with(name));
    let length = |names: &[&str]| names.iter().filter(|name| fits(name)).map(|name| name.len()).max();
    let rows = ROWS.iter().enumerate().filter_map(|(row, names)| Some((length(names)?, row)));
    rows.max().map(|(_, row)| row)
}

fn unplaced(imports: &BTreeSet<Import>) -> Vec<String> {
    let files: BTreeSet<&str> = imports.iter().map(|import| import.from.as_str()).collect();
    let unknown = files.into_iter().filter(|file| row(file).is_none());
    unknown.map(|file| format!("{CRATE}{file}: its folder has no place in the order")).collect()
}

/// Names that a file imports from a lower row.
fn upward(imports: &BTreeSet<Import>) -> Vec<String> {
    let upward =
        imports.iter().filter(|import| row(&import.from).is_some_and(|own| Some(own) < row(&import.defined_in)));
    let text = |Import { from, name, defined_in }: &Import| {
        format!(
            "{CRATE}{from}: imports {name} from {defined_in}, which is below it: move the name up, or the code down"
        )
    };
    upward.map(text).collect()
}

/// Circles with more files than that.
fn large(root: &str, circles: &[Vec<&str>], files_max: usize) -> Vec<String> {
    let large = circles.iter().filter(|circle| circle.len() > files_max);
    let text = |circle: &Vec<&str>| {
        format!("{root}: {} files import each other, at most {files_max} may: {}", circle.len(), circle.join(" "))
    };
    large.map(text).collect()
}

#[test]
fn lint_finds_layering_violations() {
    let import = |from: &str, defined_in: &str| Import {
        from: from.to_owned(),
        name: "X".to_owned(),
        defined_in: defined_in.to_owned(),
    };
    let imports = BTreeSet::from([
        import("state/a.rs", "flow/b.rs"),
        import("flow/b.rs", "state/a.rs"),
        import("z.rs", "push.rs"),
    ]);
    assert_eq!(upward(&imports).len(), 1, "{:?}", upward(&imports));
    assert_eq!(unplaced(&imports), ["dataflow/src/z.rs: its folder has no place in the order"]);
    assert_eq!((large("", &circles(&imports), 1).len(), large("", &circles(&imports), 2).len()), (1, 0));
}
