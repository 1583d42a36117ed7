//! The book lists every page, and its guides stay short enough to read.

use std::fs;

use super::{pages, report, root};

/// The most words on the path of one use, with the page on getting the programs.
const PATH_WORDS_MAX: usize = 5_000;
/// The most words in all parts before the reference.
const GUIDE_WORDS_MAX: usize = 50_000;
const README_WORDS_MAX: usize = 750;

fn read(page: &str) -> String {
    fs::read_to_string(root().join("docs").join(page)).expect("the page exists")
}

fn links(text: &str) -> Vec<&str> {
    text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0)).collect()
}

/// Counts the words of pages, with their code but without the bars of their tables.
fn words(pages: &[&str]) -> usize {
    let count = |text: String| text.split_whitespace().filter(|word| word.contains(char::is_alphanumeric)).count();
    pages.iter().map(|page| count(read(page))).sum()
}

#[test]
fn contents_list_each_page_once() {
    let contents = read("SUMMARY.md");
    let listed = links(&contents);
    let mut violations = Vec::new();
    for (path, _) in pages() {
        let Some(page) = path.strip_prefix("docs/").filter(|page| *page != "SUMMARY.md") else { continue };
        if listed.iter().filter(|link| **link == page).count() != 1 {
            violations.push(format!("docs/SUMMARY.md must list {page} once"));
        }
    }
    report(&violations);
}

#[test]
fn path_of_each_use_is_short() {
    let introduction = read("README.md");
    let rows = introduction.lines().filter(|line| line.starts_with('|'));
    let paths: Vec<Vec<&str>> = rows.map(links).filter(|path| !path.is_empty()).collect();
    assert_eq!(paths.len(), 3);
    for path in paths {
        let length = words(&["setup.md"]) + words(&path);
        assert!(length < PATH_WORDS_MAX, "{path:?} has {length} words; move details to the reference");
    }
}

#[test]
fn guides_and_readme_are_short() {
    let contents = read("SUMMARY.md");
    let (guides, _) = contents.split_once("\n# Reference\n").expect("the part exists");
    let length = words(&links(guides));
    assert!(length < GUIDE_WORDS_MAX, "the guides have {length} words; leave out what a reader cannot act on");
    let length = words(&["../README.md"]);
    assert!(length < README_WORDS_MAX, "README.md has {length} words; move details to the manual");
}
