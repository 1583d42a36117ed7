//! Sources and pages name the actor, errors state a failure, and test names are short statements.

use super::code::{code_only, literals};
use super::{pages, report, sources};

/// Words that stand where the actor's name belongs.
const VAGUE_WORDS: [&str; 6] = ["anybody", "everybody", "nobody", "somebody", "whoever", "whomever"];

/// Comments that only ask what the name below them answers.
const EMPTY_COMMENTS: [&str; 11] =
    ["How.", "How many.", "How much.", "What.", "When.", "Where.", "Which.", "Which one.", "Who.", "Whose.", "Why."];

/// Words of which an error's first clause has one.
const FAILURE_WORDS: [&str; 16] = [
    "cannot",
    "failed",
    "invalid",
    "unknown",
    "missing",
    "not",
    "no",
    "never",
    "denied",
    "refused",
    "lost",
    "cancelled",
    "twice",
    "stopped",
    "closed",
    "unexpected",
];

const TEST_NAME_MAX: usize = 70;

#[test]
fn messages_state_a_failure_and_its_subject() {
    let is_product = |path: &str| path.contains("/src/") && !path.contains("test") && !path.starts_with("jepsen/");
    let product = sources().into_iter().filter(|(path, _)| is_product(path));
    report(&product.flat_map(|(path, text)| unclear_messages(&path, &text)).collect::<Vec<_>>());
}

fn unclear_messages(path: &str, text: &str) -> Vec<String> {
    let product = &text[..text.find("#[cfg(test)]\nmod tests {").unwrap_or(text.len())];
    let mut violations = Vec::new();
    for (start, message) in literals(product) {
        let before = product[..start].trim_end();
        let has_pronoun = message.split(": ").any(|clause| clause.starts_with("it ") || clause.starts_with("they "));
        if has_pronoun && !before.ends_with("expect(") && !before.ends_with("unreachable!(") {
            violations.push(format!("{path}: {message:?} has a pronoun as its reason; name the subject"));
        }
        let mut first_clause = message.split([':', ';']).next().unwrap_or_default().split([' ', ',']);
        let is_wrapper = message.starts_with('{');
        if before.ends_with("#[error(") && !is_wrapper && !first_clause.any(|word| FAILURE_WORDS.contains(&word)) {
            violations.push(format!("{path}: {message:?} states no failure; begin with \"cannot\""));
        }
    }
    violations
}

#[test]
fn test_names_are_short_statements() {
    report(&sources().iter().flat_map(|(path, text)| unclear_tests(path, text)).collect::<Vec<_>>());
}

fn unclear_tests(path: &str, text: &str) -> Vec<String> {
    let code = code_only(text);
    let tests = code.split("#[test]").skip(1).chain(code.split("#[tokio::test").skip(1));
    let names = tests.filter_map(|rest| Some(rest.split_once("fn ")?.1.split_once('(')?.0));
    let is_riddle = |name: &str| name.split('_').any(|word| ["what", "who", "whom"].contains(&word));
    let unclear = names.filter(|name| name.len() > TEST_NAME_MAX || is_riddle(name));
    unclear.map(|name| format!("{path}: {name} is long or a riddle; state the behaviour briefly")).collect()
}

#[test]
fn sources_and_pages_use_plain_words() {
    let texts = sources().into_iter().chain(pages()).filter(|(path, _)| path != file!());
    report(&texts.flat_map(|(path, text)| vague(&path, &text)).collect::<Vec<_>>());
}

fn vague(path: &str, text: &str) -> Vec<String> {
    let mut violations = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        for word in line.split(|letter: char| !letter.is_alphabetic()) {
            if VAGUE_WORDS.iter().any(|vague| vague.eq_ignore_ascii_case(word)) {
                violations.push(format!("{path}:{number}: {word:?} is vague; name the actor"));
            }
        }
        if line.trim().strip_prefix("/// ").is_some_and(|comment| EMPTY_COMMENTS.contains(&comment)) {
            violations
                .push(format!("{path}:{number}: the comment says nothing; give a reason or a unit, or delete it"));
        }
    }
    violations
}

#[test]
fn lint_finds_unclear_wording() {
    for text in ["// Nobody waits.", "fn tells_whoever_asks() {}", "    /// Which."] {
        assert_eq!(vague("x.rs", text).len(), 1, "{text}");
    }
    for text in [r#"#[error("read {0}: no file")]"#, r#"format!("cannot read {file}: it is empty")"#] {
        assert_eq!(unclear_messages("x.rs", text).len(), 1, "{text}");
    }
    assert_eq!(unclear_tests("x.rs", "#[test]\nfn what_waits() {}\nfn who() {}").len(), 1);
    assert_eq!(vague("x.rs", "/// The request has no body.\n/// Which slot is free."), [] as [&str; 0]);
}
