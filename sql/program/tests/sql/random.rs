//! Random queries over random inserts, updates and deletes give PostgreSQL's results.
//!
//! Every relation has the columns `k`, `g`, `v` and `s`, so operators nest freely. `SQL_SEEDS=100..200` chooses seeds.

mod shapes;
mod times;

use std::fs;
use std::ops::Range;

use fastrand::Rng;
use tidemill_test_servers::{Folder, LocalCluster, Postgres, output, until};

use self::shapes::{Shapes, as_lines};
use crate::program::{FAST_PATHS, assert_same_rows, jdbc_options, program, rows, submission};

const QUERIES_PER_JOB: usize = 6;
const CHANGES: Range<u32> = 0..120;

/// Each key's last change decides its row in `a` or `b`. The rows of `c` only arrive.
const VIEWS: &str = "
    CREATE VIEW latest AS SELECT * FROM (
      SELECT *, ROW_NUMBER() OVER (PARTITION BY side, k ORDER BY seq DESC) AS place FROM changes) AS t WHERE place = 1;
    CREATE VIEW a AS SELECT k, g, v, s FROM latest WHERE side = 0 AND NOT gone;
    CREATE VIEW b AS SELECT k, g, v, s FROM latest WHERE side = 1 AND NOT gone;
    CREATE VIEW c AS SELECT k, g, v, s FROM changes WHERE MOD(seq, 9) = 0;";

const COLUMNS: &str = "seq INT, side INT, gone BOOLEAN, k INT, g INT, v INT, s VARCHAR";

const MINI_BATCHES: &str =
    "SET 'table.exec.mini-batch.enabled' = 'true'; SET 'table.exec.mini-batch.allow-latency' = '5 ms';";
const ROCKSDB: &str = "SET 'state.backend.type' = 'rocksdb';";

const TIME_TO_LIVE: &str = "SET 'table.exec.state.ttl' = '1 d';";
const SPILLING: &str = "SET 'state.memory.fixed-per-slot' = '1 b';";

fn pick(random: &mut Rng, choices: &'static str) -> &'static str {
    random.choice(choices.split('|').collect::<Vec<_>>()).unwrap()
}

/// Counts the copies of each row of several numbered queries.
fn queries(random: &mut Rng) -> String {
    let shapes = Shapes::of(include_str!("random/shapes.txt"));
    let relation = |_| {
        let depth = random.u32(1..4);
        shapes.relation(random, depth)
    };
    format!("SELECT line, COUNT(*) AS n FROM (\n{}\n) AS t GROUP BY line", as_lines((0..QUERIES_PER_JOB).map(relation)))
}

/// Adds a file of changes to the folder, and to PostgreSQL's table.
fn add_changes(random: &mut Rng, numbers: Range<u32>, folder: &Folder, postgres: &Postgres) {
    let (hidden, path) = (folder.path(".new"), folder.path(&format!("{}.csv", numbers.start)));
    let line = |seq: u32| {
        let (side, gone, k) = (random.u32(..2), random.u32(..5) == 0, random.u32(..10));
        let (g, v, s) = (pick(random, "0|1|2|3|-"), pick(random, "0|1|2|3|4|5|8|-"), pick(random, "a|b|c|-"));
        format!("{seq},{side},{gone},{k},{g},{v},{s}\n")
    };
    fs::write(&hidden, numbers.map(line).collect::<String>()).and_then(|()| fs::rename(&hidden, &path)).unwrap();
    postgres.sql(&format!("\\copy changes FROM '{path}' CSV NULL '-'"));
}

fn tables(folder: &Folder, options: &str) -> String {
    format!(
        "CREATE TABLE changes ({COLUMNS}) WITH ('connector' = 'filesystem', 'format' = 'csv', 'csv.null-literal' = '-', \
         'path' = '{}' {options}); {VIEWS}",
        folder.path("")
    )
}

fn database() -> Postgres {
    let postgres = Postgres::start();
    postgres.sql(&format!("CREATE TABLE changes ({COLUMNS}); {VIEWS}"));
    postgres
}

fn answer(postgres: &Postgres, query: &str) -> Vec<String> {
    let mut lines: Vec<_> = postgres.sql(&format!("SET jit = off; {query}")).lines().map(str::to_owned).collect();
    lines.retain(|line| line.contains('|'));
    lines.sort();
    lines
}

fn seeds(default: Range<u64>) -> Range<u64> {
    let Ok(text) = std::env::var("SQL_SEEDS") else { return default };
    let (first, end) = text.split_once("..").expect("SQL_SEEDS=FIRST..END");
    first.parse().unwrap()..end.parse().unwrap()
}

#[test]
fn random_queries_give_the_results_of_postgres() {
    let postgres = database();
    for seed in seeds(0..25) {
        let (mut random, folder) = (Rng::with_seed(seed), Folder::default());
        postgres.sql("TRUNCATE changes");
        for numbers in [0..CHANGES.end / 2, CHANGES.end / 2..CHANGES.end] {
            add_changes(&mut random, numbers, &folder, &postgres);
        }
        let settings = random.choice(["", TIME_TO_LIVE, MINI_BATCHES, ROCKSDB, SPILLING]).unwrap().to_owned()
            + pick(&mut random, "||SET 'execution.runtime-mode' = 'batch';");
        let (query, parallelism) = (queries(&mut random), random.u32(1..4).to_string());
        let context = format!("seed {seed}, parallelism {parallelism}: {settings} {query}");
        let expected = answer(&postgres, &query);
        for paths in ["", FAST_PATHS] {
            let context = format!("{paths} {context}");
            let script = format!("{paths} {settings} {} {query}", tables(&folder, ""));
            let actual = rows(program("/").args(["-p", &parallelism]), &script).expect(&context);
            assert_same_rows(actual.iter().map(|row| row.join("|")).collect(), expected.clone(), &context);
        }
    }
}

#[test]
fn random_queries_continue_from_savepoints() {
    let (postgres, mut cluster) = (database(), LocalCluster::start(1));
    postgres.sql("CREATE TABLE results (line TEXT PRIMARY KEY, n BIGINT)");
    let options = jdbc_options(&cluster, &postgres, "results");
    for seed in seeds(1000..1003) {
        let (mut random, folder, mut savepoint) = (Rng::with_seed(seed), Folder::default(), None::<String>);
        postgres.sql("TRUNCATE changes, results");
        let (query, tables) = (queries(&mut random), tables(&folder, ", 'source.monitor-interval' = '100 ms'"));
        println!("seed {seed}: {query}");
        for (half, numbers) in [0..CHANGES.end / 2, CHANGES.end / 2..CHANGES.end].into_iter().enumerate() {
            add_changes(&mut random, numbers, &folder, &postgres);
            let settings = ["", MINI_BATCHES, ROCKSDB][(usize::try_from(seed).unwrap() + half) % 3];
            let script = format!(
                "{settings} {tables} CREATE TABLE results (line STRING PRIMARY KEY NOT ENFORCED, n BIGINT) WITH ({options}); \
                 INSERT INTO results {query}"
            );
            let mut command = submission(&cluster, &script, &["-p", &random.u32(1..4).to_string()]);
            cluster.job = output(command.args(savepoint.iter().flat_map(|path| ["-s", path])));
            let expected = answer(&postgres, &query);
            until("the results are PostgreSQL's", || answer(&postgres, "TABLE results") == expected);
            savepoint = Some(cluster.stop());
            assert_same_rows(answer(&postgres, "TABLE results"), expected, &query);
        }
    }
}
