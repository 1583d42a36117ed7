//! The shell, on a terminal of util-linux's `script`.

use std::fs::{self, File};
use std::io::Write;
use std::process::{Command, Stdio};

use tidemill_test_servers::{Folder, KillOnDrop, until};

#[test]
fn shell_outlives_errors_and_an_interrupted_query() {
    let folder = Folder::default();
    let mut command = Command::new("script");
    command.args(["-qefc", "stty rows 24 cols 80; exec \"$SQL\"", "/dev/null"]).env_remove("TIDEMILL_COORDINATORS");
    command.envs([("SQL", env!("CARGO_BIN_EXE_tidemill-sql")), ("SHELL", "/bin/sh"), ("TERM", "xterm")]);
    command.env("XDG_STATE_HOME", folder.path("state")).stdin(Stdio::piped());
    let mut shell = KillOnDrop(command.stdout(File::create(folder.path("screen")).unwrap()).spawn().unwrap());
    let (mut keyboard, mut seen) = (shell.0.stdin.take().unwrap(), 0);
    let mut enter = |keys: &str, answers: &[&str]| {
        keyboard.write_all(keys.as_bytes()).unwrap();
        for answer in answers {
            until(&format!("the screen shows {answer:?}"), || {
                let screen = fs::read_to_string(folder.path("screen")).unwrap();
                screen[seen..].find(answer).map(|at| seen += at + answer.len()).is_some()
            });
        }
    };
    enter("", &["sql> "]);
    enter("CREATE TABLE t (n INT) WITH ('connector' = 'datagen', 'fields.n.min' = '7',\r", &["  -> "]);
    enter("'fields.n.max' = '7', 'rows-per-second' = '50');\r", &["'50');", "\n", "sql> "]);
    enter("SELECT m FROM t;\r", &["unknown column m", "sql> "]);
    // The table is drawn again as its count grows.
    enter("SELECT n, COUNT(*) AS seen FROM t GROUP BY n;\r", &["| n |", "| 7 |", "| n |", "| 7 |"]);
    enter("\x03", &["sql> "]);
    enter("CREATE TABLE p (n INT) WITH ('password' = 'sesame');\r", &["sesame');", "\n", "sql> "]);
    enter("SELECT n * 6 AS answer FROM t LIMIT 1;\r", &["42 |", "sql> "]);
    enter("\x1b[A", &["LIMIT 1;"]);
    enter("\r", &["42 |", "sql> "]);
    enter("quit\r", &[]);
    assert!(shell.0.wait().unwrap().success());
    let history = fs::read_to_string(folder.path("state/tidemill/sql-history")).unwrap();
    assert!(history.contains("GROUP BY n;") && !history.contains("sesame"), "{history}");
}
