//! The command line: output, plans, refusals and limits.

use std::fmt::Write;
use std::fs;

use expect_test::expect_file;
use fastrand::Rng;
use tidemill_sql::Session;

use crate::program::{ended, folder_with, program, rows, with_stack};

const FLINK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/flink");

/// Each `> ` line of the transcript is a script over Flink's test tables. The lines below it are its output.
#[test]
fn transcript_is_current() {
    let mut transcript = String::new();
    for script in include_str!("transcript.txt").lines().filter_map(|line| line.strip_prefix("> ")) {
        let (Ok(text) | Err(text)) = ended(program(FLINK).args(["-p", "1", "-i", "tables.sql", "-e", script]));
        let without_id = text.split_once(" failed: ").map_or(text.as_str(), |(_, cause)| cause);
        writeln!(transcript, "> {script}\n{without_id}").unwrap();
    }
    expect_file!["transcript.txt"].assert_eq(&transcript);
}

#[test]
fn query_of_the_readme_runs() {
    let readme = include_str!("../../../../README.md");
    let script = readme.split_once("tidemill sql -e \"").unwrap().1.split_once('"').unwrap().0;
    let table = ended(program("/").args(["-e", script])).unwrap();
    assert!(table.contains("| /bin/bash"), "{table}");
}

#[test]
fn nothing_runs_if_a_later_statement_is_wrong() {
    let folder = folder_with(&[]);
    let script = "CREATE TABLE t (a INT) WITH ('connector' = 'filesystem', 'format' = 'csv', 'path' = 'out');
                  INSERT INTO t VALUES (1); SELECT b FROM t";
    let refusal = ended(program(&folder.path("")).args(["-e", script])).unwrap_err();
    assert!(refusal.contains("line 2"), "{refusal}");
    assert!(!fs::exists(folder.path("out")).unwrap());
}

#[test]
fn computed_values_keep_their_order() {
    let values: Vec<_> = (0..200).map(|n| format!("({n}, UUID())")).collect();
    let script =
        format!("SELECT LAST_VALUE(n) AS a, COUNT(DISTINCT id) AS b FROM (VALUES {}) AS t (n, id)", values.join(", "));
    assert_eq!(rows(program("/").args(["-p", "4"]), &script).unwrap(), [["199", "200"]]);
}

#[test]
fn many_distinct_calls_share_a_column() {
    let calls: Vec<_> = (0..70).map(|n| format!("COUNT(DISTINCT n) FILTER (WHERE n >= {n}) AS c{n:02}")).collect();
    let expected: Vec<_> = (0..70).map(|n| (100 - n).to_string()).collect();
    let table = "CREATE TABLE t (i INT) WITH ('connector' = 'datagen', 'fields.i.kind' = 'sequence',
                 'fields.i.start' = '0', 'fields.i.end' = '399');";
    for input in [
        "SELECT MOD(i, 100) AS n FROM t",
        "SELECT MAX(i) / 4 AS n FROM t GROUP BY MOD(i, 200) UNION ALL SELECT i / 2 FROM t WHERE i < 100",
    ] {
        let script = format!("{table} SELECT {} FROM ({input})", calls.join(", "));
        assert_eq!(rows(&mut program("/"), &script).unwrap(), std::slice::from_ref(&expected), "{input}");
    }
}

#[test]
fn deep_and_huge_scripts_meet_a_limit() {
    let nested = |open: &str, core: &str, close: &str| format!("{}{core}{}", open.repeat(5_000), close.repeat(5_000));
    let doubling: String = (1..60)
        .flat_map(|n| [format!("CREATE VIEW v{n} AS SELECT a + a AS a FROM v{0} UNION ALL SELECT a FROM v{0};", n - 1)])
        .collect();
    let scripts = [
        format!("SELECT {}", nested("(", "1", ")")),
        format!("SELECT {}", nested("", "1", " + 1")),
        nested("SELECT * FROM (", "SELECT 1", ")"),
        nested("", "SELECT 1", " UNION ALL SELECT 1"),
        format!("CREATE TABLE t (a {}) WITH ('connector' = 'print')", nested("ARRAY<", "INT", ">")),
        format!("CREATE VIEW v0 AS SELECT 1 AS a; {doubling} SELECT * FROM v59"),
        format!("SELECT '{}'", "a".repeat(1 << 20)),
        "SELECT 1;".repeat(1 << 19),
    ];
    for script in scripts {
        let folder = folder_with(&[("script.sql", script.as_bytes())]);
        let refusal = ended(program(&folder.path("")).args(["--check", "-f", "script.sql"])).unwrap_err();
        assert!(refusal.contains("more than") && refusal.len() < 1_000, "{}: {refusal:.300}", &script[..40]);
    }
}

/// Replaces, drops and repeats words of valid statements. Each result is planned or refused.
#[test]
fn damaged_statements_cause_no_panic() {
    with_stack(|| {
        let (tables, mut session, mut random) =
            (include_str!("../flink/tables.sql"), Session::default(), Rng::with_seed(1));
        session.prepare(tables).unwrap();
        let expressions = include_str!("../flink/expressions.txt").lines().map(|it| format!("SELECT {it} FROM r"));
        let others = include_str!("../flink/queries.txt").lines().chain(tables.split(";\n")).map(str::to_owned);
        let statements: Vec<_> = expressions.chain(others.cycle().take(500)).collect();
        let split = |text: &str| text.split_inclusive([' ', '(', ')', ',']).map(str::to_owned).collect::<Vec<_>>();
        let all: Vec<_> = statements.iter().flat_map(|text| split(text)).collect();
        let mut planned = 0;
        for _ in 0..10_000 {
            let mut words = split(random.choice(&statements).unwrap());
            let (at, other) = (random.usize(..words.len().max(1)), random.choice(&all).unwrap().clone());
            words.splice(at..words.len().min(at + random.usize(..2)), (random.u8(..4) > 0).then_some(other));
            let (script, mut session) = (words.concat(), session.clone());
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| session.prepare(&script).is_ok()));
            planned += usize::from(result.unwrap_or_else(|_| panic!("{script}")));
        }
        assert!(planned > 500, "{planned}");
    });
}
