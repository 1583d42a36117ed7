//! Relative links in pages lead to existing files and headings.

use std::fs;
use std::path::Path;

use super::{pages, report, root};

#[test]
fn links_resolve() {
    report(&pages().iter().flat_map(|(path, text)| broken(&root().join(path), text)).collect::<Vec<_>>());
}

fn broken(page: &Path, text: &str) -> Vec<String> {
    let links = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    let broken = links.filter(|link| !link.contains("://") && !resolves(page, link));
    broken.map(|link| format!("{}: the link {link} has no target", page.display())).collect()
}

fn resolves(page: &Path, link: &str) -> bool {
    let Some((file, wanted)) = link.split_once('#') else { return page.with_file_name(link).exists() };
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    fs::read_to_string(target).is_ok_and(|text| text.lines().filter_map(anchor).any(|anchor| anchor == wanted))
}

/// Returns the anchor that GitHub gives a heading; `None` for other lines.
fn anchor(line: &str) -> Option<String> {
    let title = line.strip_prefix('#')?.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    Some(title.chars().filter(|letter| letter.is_alphanumeric() || "-_".contains(*letter)).collect())
}

#[test]
fn lint_finds_broken_links() {
    let page = root().join("ARCHITECTURE.md");
    assert_eq!(broken(&page, "[a](absent.md) [b](#absent) [c](README.md#absent)").len(), 3);
    assert_eq!(broken(&page, "[a](LICENSE) [b](#one-record) [c](https://example.org)"), [] as [&str; 0]);
}
