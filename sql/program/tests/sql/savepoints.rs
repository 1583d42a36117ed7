//! A savepoint holds its plan.

use std::fs;

use tidemill_test_servers::{Folder, LocalCluster, Postgres, output, until};

use crate::program::{RunningScript, ended, folder_with, jdbc_options, json_files, lines, program, run, submission};

#[test]
fn restore_keeps_state_and_refuses_a_lossy_edit() {
    let (postgres, mut cluster, folder) =
        (Postgres::start(), LocalCluster::start(1), folder_with(&[("1", b"a\nb\na\n")]));
    postgres.sql("CREATE TABLE counts (word TEXT PRIMARY KEY, n BIGINT)");
    let tables = format!(
        "CREATE TABLE words (word STRING)
         WITH ('connector' = 'filesystem', 'format' = 'raw', 'path' = '{}', 'source.monitor-interval' = '100 ms');
         CREATE TABLE counts (word STRING PRIMARY KEY NOT ENFORCED, n BIGINT) WITH ({});",
        folder.path(""),
        jdbc_options(&cluster, &postgres, "counts")
    );
    let script = format!("{tables} INSERT INTO counts SELECT word, COUNT(*) FROM words GROUP BY word");
    let counts = || postgres.sql("SELECT * FROM counts ORDER BY 1");
    cluster.job = output(&mut submission(&cluster, &script, &[]));
    until("the words are counted", || counts() == "a|2\nb|1");
    let savepoint = cluster.stop();

    for (old, new) in [("COUNT(*)", "COUNT(DISTINCT word)"), ("BY word", "BY word HAVING COUNT(*) > 1")] {
        let refusal = ended(&mut submission(&cluster, &script.replace(old, new), &["-s", &savepoint])).unwrap_err();
        assert!(refusal.contains("savepoint"), "{refusal}");
    }
    fs::write(folder.path(".2"), "a\nc\n").and_then(|()| fs::rename(folder.path(".2"), folder.path("2"))).unwrap();
    let respelled = script.replace("SELECT word,", "select  word , -- a comment\n").replace("100 ms", "50 ms");
    cluster.job = output(&mut submission(&cluster, &respelled, &["-s", &savepoint, "-p", "3"]));
    until("the counts continue", || counts() == "a|3\nb|1\nc|1");
}

#[test]
fn job_goes_on_after_its_output_folder_was_emptied() {
    let folder = folder_with(&[("in/1", br#"{"n": 1}"#)]);
    let script = |code: &str| {
        format!(
            "CREATE TABLE t (n INT) WITH ({}, 'source.monitor-interval' = '50 ms');
             CREATE TABLE o (n INT) WITH ({}, 'sink.accept-losses' = '{code}'); INSERT INTO o SELECT * FROM t",
            json_files("in"),
            json_files("out")
        )
    };
    let mut job = RunningScript::start(&folder, &script(""));
    job.until("the first row is written", || lines(&folder, "out").len() == 1);
    let resume = job.stop();
    fs::remove_dir_all(folder.path("out")).unwrap();

    let refusal = run(&folder, &(resume.clone() + &script(""))).unwrap_err();
    let code = &refusal.split_once("'sink.accept-losses' = '").expect(&refusal).1[..8];
    let mut job = RunningScript::start(&folder, &(resume + &script(code)));
    fs::rename(folder.write("next", r#"{"n": 2}"#), folder.path("in/2")).unwrap();
    job.until("the job goes on", || lines(&folder, "out").iter().any(|line| line.contains('2')));
}

#[test]
fn password_in_a_script_stays_off_the_cluster() {
    let script = "CREATE TABLE t (a INT) WITH ('connector' = 'jdbc', 'url' = 'jdbc:postgresql://127.0.0.1:1/d',
                  'table-name' = 't', 'password' = 'open sesame'); INSERT INTO t VALUES (1)";
    let folder = Folder::default();
    let mut command = program(&folder.path(""));
    let refusal = ended(command.args(["--check", "--coordinators", "127.0.0.1:1", "-e", script])).unwrap_err();
    assert!(refusal.contains("tidemill secret set") && !refusal.contains("sesame"), "{refusal}");

    let actions = tidemill_sql::Session::default().prepare(script).unwrap();
    let [tidemill_sql::Action::Run { job, .. }] = &actions[..] else { panic!("{actions:?}") };
    assert!(!serde_json::to_string(job).unwrap().contains("sesame"));
}
