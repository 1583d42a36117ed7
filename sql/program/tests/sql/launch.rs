//! Scripts with several jobs, and scripts for `tidemill upgrade` and `tidemill chaos`.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use tidemill_test_servers::{Folder, KillOnDrop, LocalCluster, output, until};

use crate::program::{RunningScript, ended, json_files, lines, program, submission};

const NUMBERS: &str = "CREATE TABLE t (n INT) WITH ('connector' = 'datagen', 'rows-per-second' = '20');
    CREATE TABLE p (n INT) WITH ('connector' = 'print');";

#[test]
fn endless_jobs_run_side_by_side_and_end_with_their_parent() {
    let script = format!("{NUMBERS} INSERT INTO p SELECT 1 FROM t; INSERT INTO p SELECT 2 FROM t");
    let mut parent = KillOnDrop(program("/").args(["-p", "1", "-e", &script]).stdout(Stdio::piped()).spawn().unwrap());
    let mut printed = BufReader::new(parent.0.stdout.take().unwrap()).lines().map(Result::unwrap).take(5000);
    for row in ["+I[2]", "+I[1]"] {
        assert!(printed.any(|line| line == row));
    }
    drop(parent);
    assert!(printed.count() < 2000, "the jobs run on");
}

#[test]
fn failed_job_leaves_the_others_running() {
    let folder = Folder::default();
    let jobs = "INSERT INTO o SELECT n FROM t; INSERT INTO p SELECT 1 / (n - n) FROM t";
    let mut script = RunningScript::start(
        &folder,
        &format!("{NUMBERS} CREATE TABLE o (n INT) WITH ({}); {jobs}", json_files("out")),
    );
    script.until("one job fails", || std::fs::read_to_string(folder.path("log")).unwrap().contains("zero"));
    let written = lines(&folder, "out").len();
    script.until("the other writes on", || lines(&folder, "out").len() > written + 40);
}

#[test]
fn upgrade_changes_options_but_no_key() {
    let mut cluster = LocalCluster::start(1);
    let folder = crate::program::folder_with(&[("in/1", br#"{"n":1}"#)]);
    let script = format!(
        "CREATE TABLE t (n INT) WITH ({}, 'source.monitor-interval' = '50 ms'); CREATE TABLE o (n INT) WITH ({});
        CREATE TABLE errors (record STRING) WITH ({}); INSERT INTO o SELECT DISTINCT n FROM t",
        json_files(&folder.path("in")),
        json_files(&folder.path("out")),
        json_files(&folder.path("errors"))
    );
    cluster.job = output(&mut submission(&cluster, &script, &["-p", "1"]));
    until("the first row is written", || lines(&folder, "out").len() == 1);
    let upgrade = |script: String| {
        ended(cluster.command(&["upgrade", &cluster.job, &folder.write("job.sql", script)]).env("CURRENT_USER", "ann"))
    };
    let refusal = upgrade(script.replace("DISTINCT n", "DISTINCT n + 1")).unwrap_err();
    assert!(refusal.contains("the group key has changed"), "{refusal}");
    assert!(!refusal.contains("CURRENT_USER"), "a keyword was taken for a variable: {refusal}");
    upgrade(format!("SET 'tidemill.errors-table' = 'errors'; SET 'parallelism.default' = '2'; {script}")).unwrap();
    std::fs::rename(folder.write("new", "{\"n\":1}\nbad\n{\"n\":2}"), folder.path("in/2")).unwrap();
    until("the new row is written", || lines(&folder, "out").len() > 1);
    cluster.stop();
    assert_eq!(lines(&folder, "out"), [r#"{"n":1}"#, r#"{"n":2}"#]);
    assert_eq!(lines(&folder, "errors"), [r#"{"record":"bad"}"#]);
}

#[test]
fn chaos_finds_rows_and_errors_written_once() {
    let folder = Folder::default();
    let script = format!(
        "SET 'tidemill.errors-table' = 'errors'; SET 'state.checkpoints.dir' = '/dev/null/production';
        CREATE TABLE t (n INT) WITH ('connector' = 'datagen', 'rows-per-second' = '100', 'fields.n.kind' = 'sequence',
            'fields.n.start' = '1', 'fields.n.end' = '1000');
        CREATE TABLE o (n INT) WITH ({}); CREATE TABLE errors (record STRING) WITH ({});
        INSERT INTO o SELECT n / MOD(n, 2) FROM t",
        json_files("{output}/good"),
        json_files("{output}/errors")
    );
    let mut command = Command::new(std::env::var("TIDEMILL_BIN_DIR").unwrap() + "/tidemill");
    command.args(["chaos", &folder.write("job.sql", script), "-p", "2", "--faults", "kill-executor", "--time", "5min"]);
    let report = output(command.args(["--out", &folder.path("report")]));
    assert!(report.contains("1000 lines"), "{report}");
}

#[test]
fn hang_up_keeps_the_checkpoint() {
    let folder = Folder::default();
    let script =
        format!("{NUMBERS} CREATE TABLE o (n INT) WITH ({}); INSERT INTO o SELECT n FROM t", json_files("out"));
    let mut script = RunningScript::start(&folder, &script);
    script.until("a checkpoint completes", || !lines(&folder, "out").is_empty());
    script.signal(rustix::process::Signal::HUP);
    until("the job names it", || std::fs::read_to_string(folder.path("log")).unwrap().contains("is kept"));
}
