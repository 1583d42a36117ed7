//! Runs samples of the operator matrix and of the releases' snapshots.
//! `make verify-all PARTS=matrix` runs all combinations.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::JOB;
use crate::security::site::previous_commit;

/// Runs the matrix, which must succeed, and returns what it printed.
fn matrix(arguments: &[&str]) -> String {
    let matrix = Path::new(JOB).with_file_name("tidemill-matrix");
    let output = Command::new(matrix).args(arguments).output().expect("start the matrix");
    let [told, errors] = [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned());
    assert!(output.status.success(), "{told}{errors}");
    println!("{told}");
    told
}

#[test]
fn every_operator_matches_its_reference_implementation() {
    matrix(&["--sample"]);
}

/// Returns the archives of snapshots: the previous release's, and those of the releases before it.
fn archives() -> (Vec<PathBuf>, Vec<PathBuf>) {
    let previous = format!("{}.tar.xz", previous_commit().expect("a release"));
    let folder = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/matrix/golden")).expect("the folder");
    folder.map(|entry| entry.expect("an archive").path()).partition(|archive| archive.ends_with(&previous))
}

fn assert_samples_restore(archives: &[PathBuf]) {
    assert!(!archives.is_empty());
    for archive in archives {
        matrix(&["--sample", "--restore", &archive.display().to_string()]);
    }
}

#[test]
fn stored_snapshots_of_the_previous_release_restore() {
    assert_samples_restore(&archives().0);
}

#[test]
fn stored_snapshots_of_older_releases_restore() {
    assert_samples_restore(&archives().1);
}

#[test]
fn recorded_snapshots_have_layers_and_spilled_files() {
    let folder = tempfile::tempdir().unwrap();
    let archive = folder.path().join("new.tar.xz").display().to_string();
    let printed = matrix(&["--record", &archive, "join tumbling heap"]);
    assert!([4, 5, 7].iter().all(|version| printed.contains(&format!("index version {version}"))), "{printed}");
    assert!(matrix(&["--restore", &archive]).ends_with("\n20 passed, 0 failed\n"));
}
