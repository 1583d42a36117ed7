//! Rows that are combined before an exchange, or wait for the end of input, give the results of the plain operators.

use tidemill_test_servers::{LocalCluster, output, until};

use crate::program::{FAST_PATHS, assert_same_rows, ended, json_files, lines, program, rows, submission};

const CALLS: &str = "COUNT(*) AS a, SUM(v) AS b, AVG(price) AS c, MIN(s) AS d, MAX(v) FILTER (WHERE k > 0) AS e";
const WINDOWS: &str = "TABLE(HOP(TABLE t, DESCRIPTOR(ts), INTERVAL '1' SECOND, INTERVAL '2' SECOND))";
const MINI_BATCHES: &str =
    "SET 'table.exec.mini-batch.enabled' = 'true'; SET 'table.exec.mini-batch.allow-latency' = '500 ms';";
const BATCH: &str = "SET 'execution.runtime-mode' = 'batch';";
const SPILLING: &str = "SET 'state.memory.fixed-per-slot' = '1 b';";

fn table(rows_per_second: u32) -> String {
    format!(
        "CREATE TABLE t (n BIGINT, k AS NULLIF(MOD(n, 5), 4), v AS NULLIF(MOD(n * 7, 23) - 11, 3),
           s AS CAST(MOD(n * 13, 601) AS STRING),
           price AS n * 0.25, x AS 1e0 / n, ts AS TO_TIMESTAMP_LTZ(n, 3), WATERMARK FOR ts AS ts)
         WITH ('connector' = 'datagen', 'rows-per-second' = '{rows_per_second}',
           'fields.n.kind' = 'sequence', 'fields.n.start' = '1', 'fields.n.end' = '3000');"
    )
}

fn answer(script: &str, parallelism: &str) -> Vec<String> {
    let found = rows(program("/").args(["-p", parallelism]), &(table(1_000_000) + script)).expect(script);
    assert!(!found.is_empty(), "{script}");
    found.iter().map(|row| row.join("|")).collect()
}

#[test]
fn fast_paths_give_the_rows_of_the_plain_operators() {
    let queries = [
        &format!("SELECT k, window_end, {CALLS} FROM {WINDOWS} GROUP BY k, window_start, window_end"),
        &format!("SELECT {CALLS} FROM t"),
        "SELECT MOD(total, 3), COUNT(*), MIN(total) FROM (SELECT SUM(n) AS total FROM t GROUP BY s) GROUP BY MOD(total, 3)",
        "SELECT k, COUNT(*), COUNT(DISTINCT s), SUM(DISTINCT v), COUNT(DISTINCT s) FILTER (WHERE v > 5) FROM t GROUP BY k",
        "SELECT v, COUNT(DISTINCT NULLIF(v, 2)) FROM t GROUP BY v",
        "SELECT a.k, COUNT(*), SUM(b.n) FROM t a JOIN t b ON a.s = b.s AND a.k = b.k GROUP BY a.k",
        "SELECT COUNT(*), SUM(b.n) FROM t a JOIN t b ON a.s = b.s AND a.k IS NOT DISTINCT FROM b.k",
    ];
    for query in queries {
        let expected = answer(query, "1");
        for settings in ["", SPILLING, BATCH] {
            let script = format!("{FAST_PATHS} {settings} {query}");
            assert_same_rows(answer(&script, "2"), expected.clone(), &script);
        }
    }
}

#[test]
fn waiting_joins_give_the_rows_of_the_plain_join() {
    // Each side is the larger one for some keys. The key 0 fills many packs.
    let sides = "CREATE VIEW a AS SELECT n, k, IF(n > 900, 0, v * n) AS id FROM t WHERE n < 1200;
                 CREATE VIEW b AS SELECT n, k, IF(n > 900, -4, v * n) AS id FROM t WHERE n < 1500 AND MOD(n, 3) = 1;";
    let joins = [
        "a FULL JOIN b ON a.id = b.id AND a.n <= b.n",
        "a LEFT JOIN b ON a.id = b.id AND a.k IS NOT DISTINCT FROM b.k",
        "a RIGHT JOIN b ON a.id * 1e0 = b.id * -1e0 JOIN t ON t.n = b.n + 1",
    ];
    for join in joins {
        let query = format!("{sides} SELECT a.n, COUNT(*), COUNT(b.n), SUM(b.n) FROM {join} GROUP BY a.n");
        let expected = answer(&query, "1");
        // Mini-batches keep the job in streaming mode, where the state moves to RocksDB.
        for settings in [BATCH, SPILLING, &format!("{SPILLING} {MINI_BATCHES}")] {
            let script = format!("{FAST_PATHS} {settings} {query}");
            assert_same_rows(answer(&script, "2"), expected.clone(), &script);
        }
    }
}

#[test]
fn waiting_join_pads_no_row_that_gets_a_partner() {
    // The right side is idle between its rows, also after the left side has ended.
    let query = "SET 'table.exec.source.idle-timeout' = '1 ms';
        CREATE TABLE slow WITH ('rows-per-second' = '2', 'fields.n.end' = '3') LIKE t;
        SELECT SUM(6 / COALESCE(slow.n, 0)) FROM t LEFT JOIN slow ON t.n = slow.n WHERE t.n <= 3";
    for settings in ["", MINI_BATCHES] {
        assert_eq!(answer(&format!("{FAST_PATHS} {settings} {query}"), "1"), ["11"]);
    }
}

#[test]
fn join_before_a_deduplication_keeps_its_order() {
    // Both sides ascend, so their pairs do.
    let query = "CREATE TABLE stamped (arrival AS PROCTIME()) LIKE t;
        SELECT n FROM (SELECT a.n, ROW_NUMBER() OVER (PARTITION BY MOD(a.n, 2) ORDER BY arrival DESC) AS place
          FROM stamped a JOIN t ON a.n = t.n) WHERE place = 1 ORDER BY n LIMIT 2";
    for mode in ["", BATCH] {
        assert_eq!(answer(&format!("{FAST_PATHS} {mode} {query}"), "1"), ["2999", "3000"]);
    }
}

#[test]
fn large_join_without_times_needs_no_rocksdb() {
    let log = |settings: &str| {
        let script =
            format!("{SPILLING} {settings} {} SELECT COUNT(*) AS a FROM t JOIN t u USING (n)", table(1_000_000));
        let ended = program("/").args(["--json", "-e", &script]).output().unwrap();
        assert_eq!(ended.stdout, b"{\"a\":3000}\n");
        String::from_utf8(ended.stderr).unwrap()
    };
    assert!(!log("").contains("RocksDB"));
    assert!(log(MINI_BATCHES).contains("RocksDB"));
}

#[test]
fn floats_are_added_in_their_order() {
    // Several tables would leave a combiner, and their sums would be rounded apart.
    let query = "SELECT SUM(x), STDDEV_POP(x) FROM t GROUP BY k";
    let slow = rows(program("/").args(["-p", "1"]), &format!("{FAST_PATHS} {} {query}", table(6_000))).unwrap();
    assert_same_rows(slow.iter().map(|row| row.join("|")).collect(), answer(query, "1"), query);
}

#[test]
fn only_a_final_table_leaves_intermediate_rows_out() {
    let run = |script: &str| ended(program("/").args(["-p", "1", "--json", "-e", &(table(1_000_000) + script)]));
    let changelog = "SET 'sql-client.execution.result-mode' = 'changelog';";
    assert_eq!(run(&format!("{changelog} SELECT COUNT(*) FROM t")).unwrap().lines().count(), 2 * 3000 - 1);
    // Only the passing counts overflow the sum.
    let query =
        "SELECT SUM(part) AS total FROM (SELECT IF(COUNT(*) < 5, 2147483647, 1) AS part FROM t GROUP BY MOD(n, 2))";
    assert_eq!(run(query).unwrap(), "{\"total\":2}\n");
    assert!(run(&format!("{changelog} {query}")).unwrap_err().contains("INT"));
}

#[test]
fn mini_batches_of_combined_rows_end_at_the_same_results() {
    // A time to live keeps the aggregate from waiting for the end, and makes `DISTINCT` send renewals.
    for input in ["t", "(SELECT DISTINCT k, v, 0.5 * v AS price, 's' AS s FROM t)"] {
        let query = format!("SET 'table.exec.state.ttl' = '1 d'; SELECT k, {CALLS} FROM {input} GROUP BY k");
        assert_same_rows(answer(&format!("{FAST_PATHS} {MINI_BATCHES} {query}"), "2"), answer(&query, "1"), &query);
    }
}

#[test]
fn spilled_combined_rows_survive_a_rescale() {
    let mut cluster = LocalCluster::start(1);
    let query = "SELECT k, COUNT(*) AS a, SUM(v) AS b FROM t GROUP BY k, TUMBLE(ts, INTERVAL '1' HOUR)";
    let sink = json_files(&cluster.folder.path("sums"));
    let script = |rate| format!("{SPILLING} {} CREATE TABLE sums WITH ({sink}) AS {query}", table(rate));
    cluster.job = output(&mut submission(&cluster, &script(60), &["-p", "1"]));
    until("rows have spilled", || cluster.status()["records_read"].as_u64() > Some(100));
    // Three subtasks need both task managers, so combined rows cross a connection.
    output(&mut cluster.command(&["rescale", &cluster.job, "-p3"]));
    until("rows arrive again", || cluster.status()["records_read"].as_u64() > Some(100));
    let savepoint = cluster.stop();
    cluster.job = output(&mut submission(&cluster, &script(1_000_000), &["-p", "1", "-s", &savepoint]));
    cluster.await_end();
    let expected = ended(program("/").args(["--json", "-e", &(table(1_000_000) + query)])).unwrap();
    assert_same_rows(lines(&cluster.folder, "sums"), expected.lines().map(str::to_owned).collect(), query);
}
