//! The access table lists exactly the gRPC methods and HTTP routes that exist.

use std::collections::BTreeSet;

/// Returns the paths of a `.proto` file's methods.
pub(crate) fn methods(proto: &str) -> Vec<String> {
    let code: Vec<&str> = proto.lines().filter_map(|line| line.split("//").next()).collect();
    let words = code.iter().flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && !"._".contains(c)));
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let mut package = "";
    let mut service = "";
    let mut paths: Vec<String> = Vec::new();
    for pair in words.windows(2) {
        match pair[0] {
            "package" => package = pair[1],
            "service" => service = pair[1],
            "rpc" => paths.push(format!("/{package}.{service}/{}", pair[1])),
            _ => {}
        }
    }
    paths
}

/// Returns the paths of a Rust file's axum routes.
pub(crate) fn routes(code: &str) -> Vec<String> {
    let path = |call: &str| Some(call.trim_start().strip_prefix('"')?.split('"').next()?.to_owned());
    code.split(".route(").skip(1).filter_map(path).collect()
}

pub(crate) fn mismatches(existing: &BTreeSet<String>, listed: &[&str]) -> Vec<String> {
    let missing = existing.iter().filter(|path| listed.iter().filter(|entry| entry == path).count() != 1);
    let stale = listed.iter().filter(|path| path.starts_with('/') && !existing.contains(**path));
    let missing = missing.map(|path| format!("{path} needs exactly one entry in lib/security/src/access.rs"));
    missing
        .chain(stale.map(|path| format!("{path} does not exist; remove it from lib/security/src/access.rs")))
        .collect()
}

#[test]
fn lint_finds_rpcs_and_routes_without_a_role() {
    let mut existing = methods("package p.v1;\nservice S {\n  // rpc Old(A)\n  rpc Get(A) returns (B);\n}");
    existing.extend(routes("Router::new().route(\n\"/new\", get(page))"));
    let existing: BTreeSet<String> = existing.into_iter().collect();
    assert_eq!(mismatches(&existing, &["/p.v1.S/Get", "/new"]), [""; 0]);
    assert_eq!(mismatches(&existing, &["/gone"]).len(), 3);
}
