//! Each warning of the product is listed in `warnings.txt`, with the reason why no result is wrong.

use std::collections::BTreeMap;

use super::{report, sources};

/// The code by which the product gives a warning, or passes one on.
const MARKS: [&str; 8] = [
    "\"warning: ",
    "warn!(",
    "warn(",
    "Action::Warn",
    "ChangeWarning::new(",
    "warnings.push(",
    "warnings.insert(",
    "warnings.extend(",
];

/// Crates that only support tests.
const SUPPORT: [&str; 4] = ["jepsen/", "connectors/servers/", "connectors/broker/", "connectors/contract/"];

/// The number of warnings, by file and function.
type Places = BTreeMap<String, usize>;

#[test]
fn each_warning_is_listed_with_its_reason() {
    let is_product = |path: &str| {
        path.contains("/src/") && !path.contains("test") && !SUPPORT.iter().any(|folder| path.starts_with(folder))
    };
    let product = sources().into_iter().filter(|(path, _)| is_product(path));
    let found = product.flat_map(|(path, text)| warnings_in(&path, &text)).collect();
    report(&mismatches(&found, include_str!("warnings.txt")));
}

/// Returns the name of the function or the outermost static that a line begins, if any.
fn item_name(line: &str) -> Option<&str> {
    let function = line.strip_prefix("fn ").or_else(|| Some(line.split_once(" fn ")?.1));
    let rest = function.or_else(|| line.strip_prefix("static "))?;
    rest.split(|character: char| !character.is_alphanumeric() && character != '_').next()
}

/// Counts the lines with a mark. A function that is named for the warning that it returns counts once at least.
fn warnings_in(path: &str, text: &str) -> Places {
    let product = &text[..text.find("#[cfg(test)]\nmod tests {").unwrap_or(text.len())];
    let mut places = Places::new();
    let mut place = String::new();
    for line in product.lines().filter(|line| !line.trim_start().starts_with("//")) {
        let name = item_name(line);
        if let Some(name) = name {
            place = format!("{path} {name}");
        }
        if name.is_some_and(|name| name.ends_with("warning") || name.ends_with("warnings")) {
            places.entry(place.clone()).or_default();
        }
        let is_signature = name.is_some() && !line.starts_with("static ");
        if !is_signature && MARKS.iter().any(|mark| line.contains(mark)) {
            *places.entry(place.clone()).or_default() += 1;
        }
    }
    places.into_iter().map(|(place, count)| (place, count.max(1))).collect()
}

fn mismatches(found: &Places, list: &str) -> Vec<String> {
    let mut violations = Vec::new();
    let mut listed = Places::new();
    for line in list.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(entry) = line.strip_prefix("  ") {
            let counted = entry.rsplit_once(' ').and_then(|(place, count)| Some((place, count.parse().ok()?)));
            let (place, count) = counted.unwrap_or((entry, 1));
            listed.insert(place.to_owned(), count);
        } else if !line.starts_with("harmless: ") && !line.starts_with("to remove with ") {
            violations.push(format!("warnings.txt: {line:?} is no verdict"));
        }
    }
    for (place, count) in found.iter().filter(|(place, count)| listed.get(*place) != Some(count)) {
        violations.push(format!("{place} {count}: be right or refuse, or say in warnings.txt why no result is wrong"));
    }
    let gone = listed.keys().filter(|place| !found.contains_key(*place));
    violations.extend(gone.map(|place| format!("warnings.txt: {place} gives no warning; remove the line")));
    violations
}

#[test]
fn lint_finds_unlisted_further_and_vanished_warnings() {
    let one = "fn read() {\n    eprintln!(\"warning: rounded\");\n}\n";
    let two = one.replace('}', "    tracing::warn!(\"cut\");\n}");
    let violations = |text: &str, list: &str| mismatches(&warnings_in("x.rs", text), list).len();
    assert_eq!(violations(one, "harmless: It is asked for.\n  x.rs read"), 0);
    assert_eq!(violations(&two, "harmless: It is asked for.\n  x.rs read 2"), 0);
    assert_eq!(violations(one, ""), 1);
    assert_eq!(violations(&two, "harmless: It is asked for.\n  x.rs read"), 1);
    assert_eq!(violations("fn read() {}", "harmless: It is asked for.\n  x.rs read"), 1);
    assert_eq!(violations("pub fn loss_warning() -> String {", ""), 1);
    assert_eq!(violations(one, "fine\n  x.rs read"), 1);
}
