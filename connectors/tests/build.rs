//! Takes the program out of each page of the manual, so that the tests can run it.

use std::error::Error;
use std::fmt::Write;
use std::{env, fs};

const PAGES: [&str; 7] = ["files", "formats", "http", "kafka", "nats", "postgres", "redis"];

fn main() -> Result<(), Box<dyn Error>> {
    let (mut modules, mut arms) = (String::new(), String::new());
    for page in PAGES {
        let folder = if page == "files" { "docs" } else { "docs/connectors" };
        let path = format!("../../{folder}/{page}.md");
        println!("cargo::rerun-if-changed={path}");
        let text = fs::read_to_string(&path)?;
        let mut programs = text.split("```").filter_map(|block| block.strip_prefix("rust,no_run"));
        let block = programs.find(|block| block.contains(&format!("tidemill_{page}")));
        let mut program =
            block.ok_or(format!("{path} has no program with its connector"))?.replace("fn main", "pub(super) fn main");
        let is_place = |text: &&str| text.contains("://") || text.ends_with(":9092") || text.starts_with("/run/");
        for place in text.split('"').filter(is_place).collect::<std::collections::BTreeSet<_>>() {
            program = program.replace(&format!("\"{place}\""), &format!("super::place(\"{place}\")"));
        }
        writeln!(modules, "mod {page} {{ {program} }}")?;
        writeln!(arms, "\"{page}\" => {page}::main().map_err(|error| error.to_string()),")?;
    }
    let run = format!(
        "pub(crate) fn run(page: &str) -> Result<(), String> {{ match page {{ {arms} _ => Err(page.to_owned()) }} }}"
    );
    Ok(fs::write(env::var("OUT_DIR")? + "/manual.rs", modules + &run)?)
}
