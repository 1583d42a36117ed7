//! Runs a sample of the operator matrix that covers each operator and setting. `make matrix` runs all combinations.

use std::path::Path;
use std::process::Command;

use crate::JOB;

#[test]
fn every_operator_matches_its_reference_implementation() {
    let matrix = Path::new(JOB).with_file_name("tidemill-matrix");
    let output = Command::new(matrix).arg("--sample").output().expect("start the matrix");
    let [told, errors] = [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned());
    assert!(output.status.success(), "{told}{errors}");
    println!("{told}");
}
