//! Runs the first tutorial, and checks exactly-once output across both versions of its program.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidemill_tests::cluster::sorted_lines;

use super::reader::Reader;
use super::{crates, page, root};

pub(super) const PAGE: &str = "docs/getting-started.md";

pub(super) async fn run() -> Result<()> {
    let steps = page::steps(PAGE)?;
    let (steps, clean_up) = steps.split_at(steps.len() - 1);
    let mut reader = Reader::start()?;
    reader.follow(steps).await?;
    check_sales(&reader.folder().join("my-job-sales"))?;
    reader.follow(clean_up).await?;
    let left: Vec<_> = std::fs::read_dir(reader.folder())?.collect::<std::io::Result<_>>()?;
    let left: Vec<_> = left.iter().map(std::fs::DirEntry::file_name).collect();
    ensure!(left == ["my-job"], "the page leaves more than the job behind: {left:?}");
    Ok(())
}

/// Compares the job's output with the totals of the orders that it read.
fn check_sales(folder: &Path) -> Result<()> {
    let mut written = BTreeMap::new();
    let mut orders = 0;
    let mut versions = [0, 0];
    for line in sorted_lines(folder)? {
        let value: Value = serde_json::from_str(&line)?;
        // The second version writes the average before the rest.
        let (average, sales) = if value.is_array() { (Some(&value[0]), &value[1]) } else { (None, &value) };
        let number = |name: &str| sales[name].as_u64().with_context(|| format!("{name} in {line}"));
        let count = number("orders")?;
        let cents = number("cents")?;
        ensure!(average.is_none_or(|average| *average == cents / count), "{line}");
        let shop = sales["shop"].as_str().context("a shop")?.to_owned();
        let before = written.insert((number("minute")?, shop), (count, cents));
        ensure!(before.is_none(), "written twice: {line}");
        orders += count;
        versions[usize::from(average.is_some())] += 1;
    }
    ensure!(versions.iter().all(|lines| *lines > 0), "both versions have written lines: {versions:?}");
    let mut expected = BTreeMap::new();
    for number in 0..orders {
        let shop = ["harbour", "market", "station"][usize::try_from(number % 3)?].to_owned();
        let (count, cents) = expected.entry((number / 60, shop)).or_insert((0, 0));
        *count += 1;
        *cents += 100 + number * 37 % 900;
    }
    ensure!(written == expected, "written: {written:?}\nexpected: {expected:?}");
    Ok(())
}

#[test]
fn setup_page_installs_packages_with_their_features() -> Result<()> {
    let page = std::fs::read_to_string(root().join("docs/setup.md"))?;
    let packages: Vec<&str> = page.lines().filter_map(|line| line.strip_prefix("cargo install --git URL ")).collect();
    ensure!(!packages.is_empty(), "docs/setup.md has no `cargo install` command");
    packages.into_iter().try_for_each(crates::check_package)
}
