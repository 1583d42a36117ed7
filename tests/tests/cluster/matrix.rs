//! Runs samples of the operator matrix and of the releases' snapshots.
//! `make verify-all PARTS=matrix` runs all combinations.

use std::path::Path;
use std::process::Command;

use crate::JOB;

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

#[test]
fn stored_snapshots_of_each_release_restore() {
    // Git has no empty folders, so this fails without an archive.
    for archive in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/matrix/golden")).unwrap() {
        matrix(&["--sample", "--restore", archive.unwrap().path().to_str().unwrap()]);
    }
}

#[test]
fn recorded_snapshots_have_layers_and_spilled_files() {
    let folder = tempfile::tempdir().unwrap();
    let archive = folder.path().join("new.tar.xz").display().to_string();
    let printed = matrix(&["--record", &archive, "join tumbling heap"]);
    assert!([4, 5, 7].iter().all(|version| printed.contains(&format!("index version {version}"))), "{printed}");
    assert!(matrix(&["--restore", &archive]).ends_with("\n20 passed, 0 failed\n"));
}
