//! Compares types, values and refusals with Flink's, which `make verify-all PARTS=record-flink` has recorded.

use std::collections::BTreeMap;
use std::fs;

use expect_test::expect_file;
use tidemill_sql::{Action, Session};
use tidemill_sql_planner::plan::StateBound;
use tidemill_test_servers::Folder;

use crate::program::{FAST_PATHS, as_strings, program, rows, types, with_stack};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/flink");
const QUERY_LISTS: [&str; 2] = ["queries", "aggregates"];
const EXPRESSIONS_PER_JOB: usize = 32;

fn read(name: &str) -> String {
    fs::read_to_string(format!("{FOLDER}/{name}")).unwrap()
}

fn session() -> Session {
    let mut session = Session::default();
    session.prepare(&read("tables.sql")).unwrap();
    session
}

fn run(query: &str, width: usize, arguments: &[&str]) -> Option<Vec<Vec<String>>> {
    rows(program(FOLDER).args(["-i", "tables.sql"]).args(arguments), &as_strings(query, width)).ok()
}

/// Returns whether a query has Flink's rows, and appends and is bounded at least where it is in Flink.
fn is_stricter(own: &str, flink: &str) -> bool {
    let appending = flink.replacen("updates, ", "appends, ", 1);
    [flink, &appending].into_iter().any(|mode| own == mode || own == mode.replacen(", unbounded;", ", bounded;", 1))
}

/// Lists each answer that is not Flink's.
fn differences(name: &str, cases: &str, answers: &BTreeMap<&str, String>) -> String {
    let recorded = read(&format!("{name}.recorded.tsv"));
    let recorded: BTreeMap<_, _> = recorded.lines().filter_map(|line| line.split_once('\t')).collect();
    let difference = |case: &str| {
        let flink = recorded.get(case).expect("a new case needs `make verify-all PARTS=record-flink`");
        let own = &answers[case];
        (flink != own && !is_stricter(own, flink))
            .then(|| format!("{case}\n  Flink:    {flink}\n  Tidemill: {own}\n").replace('\t', " = "))
    };
    cases.lines().filter_map(difference).collect()
}

/// Runs expressions with their types in one job, and halves the list if that fails.
fn evaluate<'a>(expressions: &[(&'a str, String)], answers: &mut BTreeMap<&'a str, String>) {
    let list: Vec<_> = expressions.iter().map(|(expression, _)| *expression).collect();
    match (run(&format!("SELECT {} FROM r", list.join(", ")), list.len(), &[]), expressions) {
        (Some(rows), _) => {
            answers
                .extend(expressions.iter().zip(&rows[0]).map(|((case, ty), value)| (*case, format!("{ty}\t{value}"))));
        }
        (None, [(case, _)]) => drop(answers.insert(case, "FAILED".to_owned())),
        (None, _) => expressions.chunks(list.len().div_ceil(2)).for_each(|half| evaluate(half, answers)),
    }
}

#[test]
fn expressions_differ_from_flink_only_as_listed() {
    with_stack(|| {
        let (cases, session) = (read("expressions.txt"), session());
        let mut answers: BTreeMap<_, _> = cases.lines().map(|case| (case, "REFUSED".to_owned())).collect();
        let typed = |case| Some((case, types(&session, &format!("SELECT {case} FROM r"))?.remove(0)));
        let accepted: Vec<_> = cases.lines().filter_map(typed).collect();
        accepted.chunks(EXPRESSIONS_PER_JOB).for_each(|some| evaluate(some, &mut answers));
        expect_file!["../flink/expressions.differences.txt"].assert_eq(&differences("expressions", &cases, &answers));
    });
}

/// Returns whether a query's rows change, and whether its state needs a time to live.
fn mode(session: &Session, query: &str) -> String {
    let Some(Action::Run { job, .. }) = session.clone().prepare(query).unwrap().pop() else { unreachable!() };
    let nodes = &job.plan.nodes;
    let changes = if nodes[nodes.len() - 1].updates { "updates" } else { "appends" };
    let is_unbounded = nodes.iter().any(|node| node.state == StateBound::Unbounded);
    format!("{changes}, {}", if is_unbounded { "unbounded" } else { "bounded" })
}

fn answer(session: &Session, query: &str, arguments: &[&str]) -> String {
    let Some(types) = types(session, query) else { return "REFUSED".to_owned() };
    let Some(rows) = run(query, types.len(), arguments) else { return "FAILED".to_owned() };
    let mut rows: Vec<_> = rows.iter().map(|row| row.join(", ")).collect();
    rows.sort();
    format!("{}; {}\t{}", mode(session, query), types.join(", "), rows.join(" | "))
}

fn assert_differs_as_listed(name: &str, settings: &str) {
    let cases = read(&format!("{name}.txt"));
    let session = session();
    let folder = Folder::default();
    let settings = folder.write("settings.sql", settings);
    let answers = cases.lines().map(|case| (case, answer(&session, case, &["-p", "1", "-i", &settings]))).collect();
    expect_file![format!("{FOLDER}/{name}.differences.txt")].assert_eq(&differences(name, &cases, &answers));
}

#[test]
fn queries_differ_from_flink_only_as_listed() {
    with_stack(|| {
        for name in QUERY_LISTS {
            assert_differs_as_listed(name, "SET 'state.backend.type' = 'hashmap';");
        }
    });
}

#[test]
fn queries_in_rocksdb_differ_from_flink_only_as_listed() {
    with_stack(|| {
        for name in QUERY_LISTS {
            assert_differs_as_listed(name, "SET 'state.backend.type' = 'rocksdb';");
        }
    });
}

#[test]
fn queries_on_fast_paths_differ_from_flink_only_as_listed() {
    with_stack(|| {
        for name in QUERY_LISTS {
            assert_differs_as_listed(name, FAST_PATHS);
        }
    });
}
