//! Sources and pages name the actor, and no comment is a bare question word.

use super::{pages, report, sources};

/// Words that stand where the actor's name belongs.
const VAGUE_WORDS: [&str; 6] = ["anybody", "everybody", "nobody", "somebody", "whoever", "whomever"];

/// Comments that only ask what the name below them answers.
const EMPTY_COMMENTS: [&str; 11] =
    ["How.", "How many.", "How much.", "What.", "When.", "Where.", "Which.", "Which one.", "Who.", "Whose.", "Why."];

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
fn the_rule_finds_violations() {
    for text in ["// Nobody waits.", "fn tells_whoever_asks() {}", "    /// Which."] {
        assert_eq!(vague("x.rs", text).len(), 1, "{text}");
    }
    assert_eq!(vague("x.rs", "/// The request has no body.\n/// Which slot is free."), [] as [&str; 0]);
}
