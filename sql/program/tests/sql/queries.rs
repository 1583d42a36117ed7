//! The manual's queries, and queries whose results depend on when their rows arrive.

use crate::program::{RunningScript, folder_with, json_files, lines, program, rows, run, sorted};

#[test]
fn each_query_of_the_manual_has_rows() {
    let manual = include_str!("../../../../docs/sql-language.md");
    let section = manual.split("\n## ").find(|section| section.starts_with("Queries")).unwrap();
    let blocks = section.split("```sql").skip(1).map(|rest| rest.split_once("```").unwrap().0);
    let queries: Vec<&str> = blocks.flat_map(|block| block.split_terminator(";\n")).collect();
    assert!(queries.len() > 12);
    for query in queries {
        let mut command = program(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/flink"));
        assert!(!rows(command.args(["-p", "1", "-i", "tables.sql"]), query).expect(query).is_empty(), "{query}");
    }
}

#[test]
fn interval_join_outlasts_a_time_to_live() {
    let script = "SET 'table.exec.state.ttl' = '1 ms';
        CREATE TABLE t (n INT, ts AS TO_TIMESTAMP_LTZ(n, 0), WATERMARK FOR ts AS ts) WITH ('connector' = 'datagen',
          'rows-per-second' = '4', 'fields.n.kind' = 'sequence', 'fields.n.start' = '1', 'fields.n.end' = '4');
        SELECT a.n AS a, b.n AS b FROM t a LEFT JOIN t b ON b.n = a.n + 2 AND b.ts BETWEEN a.ts AND a.ts + INTERVAL '2' SECOND";
    assert_eq!(sorted("/", script), ["1 3", "2 4", "3 null", "4 null"]);
}

#[test]
fn processing_time_ends_windows_and_ranges_without_further_rows() {
    let folder = folder_with(&[("in/1", br#"{"n": 5}"#)]);
    let script = format!(
        "SET 'table.local-time-zone' = 'Europe/Berlin';
        CREATE TABLE t (n INT, pt AS PROCTIME()) WITH ({}, 'source.monitor-interval' = '1 s');
        CREATE TABLE results WITH ({}) AS
        SELECT SUM(n) AS n FROM CUMULATE(TABLE t, DESCRIPTOR(pt), INTERVAL '1' SECOND, INTERVAL '1' DAY)
        GROUP BY window_start, window_end, window_time
        HAVING window_time < NOW() + INTERVAL '1' SECOND OR 1 / (SUM(n) - 5) > 0
        UNION ALL SELECT -a.n FROM t a LEFT JOIN t b ON a.n = -b.n AND b.pt BETWEEN a.pt AND a.pt + INTERVAL '1' SECOND",
        json_files("in"),
        json_files("out")
    );
    // A window that is emitted before its end divides by zero.
    RunningScript::start(&folder, &script).until("both results are written", || {
        let lines = lines(&folder, "out").concat();
        lines.contains(":5") && lines.contains(":-5")
    });
}

#[test]
fn late_rows_of_joins_and_frames_draw_warnings() {
    let script = "CREATE TABLE t (n INT, ts AS TO_TIMESTAMP_LTZ(MOD(n, 8), 0), WATERMARK FOR ts AS ts) WITH (
          'connector' = 'datagen', 'rows-per-second' = '4', 'fields.n.kind' = 'sequence', 'fields.n.start' = '1',
          'fields.n.end' = '8');
        SELECT a.n FROM t a JOIN t b ON a.ts = b.ts UNION ALL SELECT LAG(n) OVER (ORDER BY ts) FROM t";
    let output =
        program("/").args(["-p", "1", "-Dpipeline.auto-watermark-interval=1 ms", "-e", script]).output().unwrap();
    let warnings = String::from_utf8(output.stderr).unwrap();
    assert!(warnings.contains("joined 2 late rows") && warnings.contains("dropped 1 late"), "{warnings}");
}

#[test]
fn row_may_overtake_the_count_that_divides_it() {
    let script = "CREATE TABLE t (n INT) WITH ('connector' = 'datagen', 'rows-per-second' = '8',
          'fields.n.kind' = 'sequence', 'fields.n.start' = '1', 'fields.n.end' = '4');
        SELECT 10 / total FROM (SELECT (SELECT COUNT(*) FROM t WHERE n > 2) AS total FROM t WHERE n = 1)";
    assert_eq!(sorted("/", script), ["5"]);
}

#[test]
fn idle_table_keeps_the_versions_for_its_waiting_rows() {
    let table = |name: &str, second: &str, rate: u32| {
        format!("CREATE TABLE {name} (k INT PRIMARY KEY, n INT, ts AS TO_TIMESTAMP_LTZ({second}, 0), WATERMARK FOR ts AS ts)
            WITH ('connector' = 'datagen', 'rows-per-second' = '{rate}', 'fields.k.min' = '1', 'fields.k.max' = '1',
            'fields.n.kind' = 'sequence', 'fields.n.start' = '1', 'fields.n.end' = '{}'", 9 * rate)
    };
    let script = format!(
        "{}, 'scan.watermark.idle-timeout' = '100 ms'); {});
        SELECT busy.n FROM (SELECT *, ROW_NUMBER() OVER (ORDER BY ts) AS place FROM quiet) q
        JOIN busy FOR SYSTEM_TIME AS OF q.ts USING (k) WHERE place + 0 = 1",
        table("quiet", "60", 1),
        table("busy", "n", 10)
    );
    assert_eq!(rows(program("/").args(["-p", "1"]), &script).unwrap(), [["60"]]);
}

#[test]
fn costly_and_lossy_plans_draw_warnings() {
    let warnings = |script: &str| {
        let mut command = program(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/flink"));
        String::from_utf8(command.args(["--check", "-i", "tables.sql", "-e", script]).output().unwrap().stderr).unwrap()
    };
    for (setting, query, warning) in [
        (
            "'table.exec.source.idle-timeout' = '1 s'",
            "SELECT n FROM (SELECT ts, LAG(id) OVER (ORDER BY ts) AS n FROM orders) JOIN payments USING (ts)",
            "while their table is idle",
        ),
        (
            "'table.exec.state.ttl' = '1 h'",
            "SELECT (SELECT x FROM UNNEST(ARRAY[amount, 2]) e (x) LIMIT 1) FROM orders",
            "expire although their duplicates arrive",
        ),
        (
            "'table.exec.state.ttl' = '1 h'",
            "SELECT r FROM (SELECT id, RAND() AS r FROM (SELECT DISTINCT id FROM orders)) JOIN payments USING (id)",
            "expire although their duplicates arrive",
        ),
    ] {
        assert_eq!(warnings(query), "");
        assert!(warnings(&format!("SET {setting}; {query}")).contains(warning), "{query}");
    }
    assert!(warnings("SELECT RANK() OVER (ORDER BY id) FROM orders").contains("recomputes a whole partition"));
}

fn csv_table(name: &str, columns: &str) -> String {
    format!("CREATE TABLE {name} ({columns}) WITH ('connector' = 'filesystem', 'path' = '{name}', 'format' = 'csv');")
}

#[test]
fn passing_rows_fail_no_query() {
    let orders: String = (0..300).map(|id| format!("{id},{}\n", id % 3)).collect();
    let folder = folder_with(&[("o", orders.as_bytes())]);
    let answer = |query: &str| {
        let script = csv_table("o", "id INT, c INT") + query;
        let mut found = rows(program(&folder.path("")).args(["-p", "3"]), &script)?.concat();
        found.sort();
        Ok::<_, String>(found)
    };
    let latest =
        "SELECT (SELECT id FROM o WHERE id = (SELECT MAX(id) FROM o x WHERE x.c = y.id)) FROM o y WHERE id < 3";
    assert_eq!(answer(latest).unwrap(), ["297", "298", "299"]);
    // Each count passes 50, and a second reader makes the step a branch.
    let counts = "WITH counts AS (SELECT COUNT(*) AS n FROM o GROUP BY c) SELECT 100 / (n - 50) FROM counts";
    for query in [counts, &format!("{counts} UNION ALL SELECT n FROM counts WHERE n < 0")] {
        assert_eq!(answer(query).unwrap(), ["2"; 3]);
        assert!(answer(&query.replace("50", "100")).unwrap_err().contains("cannot divide by zero"));
    }
    assert!(answer("SELECT (SELECT id FROM o WHERE id < 2)").unwrap_err().contains("a subquery of 2 rows"));
}

#[test]
fn bad_row_that_is_not_retracted_fails_an_endless_job() {
    let folder = folder_with(&[("t/1", b"1\n1\n")]);
    let table = csv_table("t", "k INT").replace("'csv'", "'csv', 'source.monitor-interval' = '50 ms'");
    let script =
        table + "CREATE TABLE o WITH ('connector' = 'blackhole') AS SELECT 1 / (COUNT(*) - 2) FROM t GROUP BY k";
    let checkpoints = format!(
        "SET 'execution.checkpointing.interval' = '200 ms'; SET 'execution.checkpointing.dir' = '{}';",
        folder.path("kept")
    );
    for setting in ["", &checkpoints] {
        assert!(run(&folder, &format!("{setting} {script}")).unwrap_err().contains("cannot divide by zero"));
    }
}

#[test]
fn filter_that_may_fail_stays_behind_its_guard() {
    let folder = folder_with(&[("o", b"1,12\n2,n/a\n"), ("k", b"1\n")]);
    for query in [
        "SELECT n FROM (SELECT CAST(s AS INT) AS n FROM o WHERE k IN (SELECT k FROM k)) WHERE n > 5",
        "SELECT s FROM (SELECT s FROM o JOIN k ON o.k = k.k) WHERE CAST(s AS INT) > 5",
        "SELECT s FROM o WHERE EXISTS (SELECT 1 FROM k WHERE k = o.k) AND CAST(s AS INT) > 5 AND 1 / (k - 2) < 0",
    ] {
        let script = csv_table("o", "k INT, s STRING") + &csv_table("k", "k INT") + query;
        assert_eq!(sorted(&folder.path(""), &script), ["12"], "{query}");
    }
}

#[test]
fn funnel_pads_the_steps_after_a_missing_step() {
    let folder = folder_with(&[("e", b"1,0,0\n2,0,1\n3,0,2\n1,1,5\n2,1,6\n3,2,7\n1,2,14\n2,2,17\n")]);
    let step = |earlier: &str, own: &str, number: u32| {
        format!(
            "LEFT JOIN e {own} ON {own}.k = x.k AND {own}.step = {number}
             AND {own}.ts BETWEEN {earlier}.ts AND {earlier}.ts + INTERVAL '10' SECOND "
        )
    };
    let script = csv_table("e", "k INT, step INT, n INT, ts AS TO_TIMESTAMP_LTZ(n, 0), WATERMARK FOR ts AS ts")
        + "SELECT x.k AS a, y.n AS b, z.n AS c FROM e x "
        + &step("x", "y", 1)
        + &step("y", "z", 2)
        + "WHERE x.step = 0";
    assert_eq!(sorted(&folder.path(""), &script), ["1 5 14", "2 6 null", "3 null null"]);
}

#[test]
fn batch_and_streaming_mode_choose_the_same_of_equal_times() {
    let folder = folder_with(&[("e", b"new,7\npaid,7\n")]);
    let table = csv_table("e", "s STRING, n INT, ts AS TO_TIMESTAMP_LTZ(n, 0), WATERMARK FOR ts AS ts");
    let windows = "TUMBLE(TABLE e, DESCRIPTOR(ts), INTERVAL '1' MINUTE)";
    for (from, over, expected) in [
        ("e", "PARTITION BY n ORDER BY ts DESC", "paid"),
        ("e", "PARTITION BY n ORDER BY ts", "new"),
        ("e", "ORDER BY n DESC", "new"),
        (windows, "PARTITION BY window_start, window_end ORDER BY ts DESC", "paid"),
        (windows, "ORDER BY window_time DESC", "paid"),
    ] {
        for mode in ["streaming", "batch"] {
            let query = format!("SELECT s FROM {from} QUALIFY ROW_NUMBER() OVER ({over}) = 1");
            let script = format!("SET 'execution.runtime-mode' = '{mode}'; {table} {query}");
            assert_eq!(rows(program(&folder.path("")).args(["-p", "1"]), &script).unwrap(), [[expected]], "{script}");
        }
    }
}

#[test]
fn json_of_a_view_is_nested() {
    let script = "CREATE VIEW v AS SELECT k, JSON_OBJECT('k' VALUE k) AS o, JSON_ARRAY(2) AS a FROM (VALUES (1)) t (k);
        WITH w (j, a) AS (SELECT o, a FROM v WHERE k > 0)
        SELECT JSON_OBJECT('a' VALUE JSON_ARRAY(a), 'j' VALUE j, 's' VALUE a || '', JSON_STRING(a) VALUE 0) FROM w";
    assert_eq!(sorted("/", script), [r#"{"\"[2]\"":0,"a":[[2]],"j":{"k":1},"s":"[2]"}"#]);
}

#[test]
fn null_if_computes_a_varying_or_large_value_once() {
    let nested = (0..12).fold("n".to_owned(), |value, at| format!("NULLIF({value}, {at}.0)"));
    let script = format!(
        "CREATE TABLE t (n INT) WITH ('connector' = 'datagen', 'fields.n.kind' = 'sequence', 'fields.n.start' = '1',
           'fields.n.end' = '100');
        SELECT COUNT({nested}) AS a, MIN(NULLIF(RAND_INTEGER(2), 0)) AS b FROM t"
    );
    assert_eq!(sorted("/", &script), ["89 1"]);
}

/// `SQL_SECONDS=600` lengthens the run.
#[test]
fn endless_interval_join_keeps_level_memory() {
    let seconds: usize = std::env::var("SQL_SECONDS").map_or(60, |text| text.parse().unwrap());
    let folder = folder_with(&[]);
    let script = format!(
"CREATE TABLE t (n BIGINT, ts AS TO_TIMESTAMP_LTZ(n, 3), WATERMARK FOR ts AS ts) WITH ('connector' = 'datagen',
          'rows-per-second' = '1000', 'fields.n.kind' = 'sequence', 'fields.n.start' = '0', 'fields.n.end' = '9999999999');
        SET 'execution.checkpointing.interval' = '2 s';
        CREATE TABLE counts WITH ({}) AS SELECT COUNT(note) AS notes, COUNT(b.n) AS pairs
        FROM (SELECT *, LPAD(CAST(n AS STRING), 9, '0') || REPEAT('x', 991) AS note FROM t) a
        LEFT JOIN t b ON b.n = a.n + 500 AND MOD(b.n, 2) = 0 AND b.ts BETWEEN a.ts AND a.ts + INTERVAL '2' SECOND
        GROUP BY TUMBLE(a.ts, INTERVAL '1' SECOND)", json_files("out"));
    let mut script = RunningScript::start(&folder, &script);
    let mut kilobytes = Vec::new();
    for second in (5..=seconds).step_by(5) {
        script.until("further windows close", || lines(&folder, "out").len() >= second);
        kilobytes.push(script.anonymous_kilobytes());
    }
    println!("{kilobytes:?}");
    let (early, late) = kilobytes.split_at(kilobytes.len() / 3);
    // Rows that are never discarded would add a megabyte each second.
    assert!(*late.iter().max().unwrap() < early.iter().max().unwrap() + 15_000);
    assert!(lines(&folder, "out").iter().all(|line| line == r#"{"notes":1000,"pairs":500}"#));
}
