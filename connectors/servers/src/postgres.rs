//! A PostgreSQL server that allows change capture. Over TCP, it demands TLS and a password.

use std::process::Command;

use crate::process::{Folder, Process, free_port, installed, output, until};

/// The account that replaces root, which PostgreSQL refuses.
const UNPRIVILEGED: &str = "65534";

pub struct Postgres {
    /// The connection string, with the password.
    pub address: String,
    pub certificate: String,
    port: String,
    /// `None` only during a restart.
    process: Option<Process>,
    folder: Folder,
}

fn is_root() -> bool {
    output(Command::new("id").arg("-u")) == "0"
}

fn words(program: &str, arguments: &[&str]) -> Vec<String> {
    let program = installed("postgres").canonicalize().unwrap().join(program).display().to_string();
    let mut words = if is_root() {
        vec!["setpriv", "--reuid", UNPRIVILEGED, "--regid", UNPRIVILEGED, "--clear-groups"]
    } else {
        vec![]
    };
    words.push(&program);
    words.iter().chain(arguments).map(|word| (*word).to_owned()).collect()
}

impl Postgres {
    pub fn start() -> Self {
        let (folder, port) = (Folder::default(), free_port().to_string());
        let (certificate, root, data) = (folder.certify(), folder.path(""), folder.path("data"));
        if is_root() {
            output(Command::new("chown").args(["-R", UNPRIVILEGED, &root]));
        }
        let init = words("initdb", &["--no-sync", "--no-locale", "-E", "UTF8", "-U", "tide", &data]);
        output(Command::new(&init[0]).args(&init[1..]).current_dir(&root));
        folder.write("data/pg_hba.conf", "local all all trust\nhostssl all all 127.0.0.1/32 scram-sha-256\n");
        let settings = format!(
            "listen_addresses = '127.0.0.1'
             port = {port}
             unix_socket_directories = '{data}'
             wal_level = logical
             fsync = off
             ssl = on
             ssl_cert_file = '{certificate}'
             ssl_key_file = '{root}key.pem'
             timezone = 'Asia/Kolkata'"
        );
        folder.write("data/postgresql.conf", settings);
        let address = format!("host=127.0.0.1 port={port} user=tide dbname=postgres password=mill");
        let mut server = Self { address, certificate, port, process: None, folder };
        server.kill_and_restart();
        server.sql("ALTER ROLE tide PASSWORD 'mill'");
        server
    }

    /// Ends the server without a checkpoint, so it starts with crash recovery.
    pub fn kill_and_restart(&mut self) {
        self.process = None;
        let words = words("postgres", &["-D", &self.folder.path("data")]);
        self.process = Some(Process::start(&words, &self.folder.path("log"), "QUIT"));
        until("PostgreSQL answers", || self.psql("SELECT").output().unwrap().status.success());
    }

    /// Prepares `psql` to run statements.
    pub fn psql(&self, statements: &str) -> Command {
        let mut command = Command::new(installed("postgres").join("psql"));
        command.args([
            "-XqAt",
            "-h",
            &self.folder.path("data"),
            "-p",
            &self.port,
            "-U",
            "tide",
            "postgres",
            "-c",
            statements,
        ]);
        command
    }

    /// Returns statements that create and fill the tables that match `pattern`.
    pub fn dump(&self, pattern: &str) -> String {
        let mut command = Command::new(installed("postgres").join("pg_dump"));
        command.args(["-h", &self.folder.path("data"), "-p", &self.port, "-U", "tide", "--inserts", "--no-owner"]);
        // Settings and commands of psql differ between versions.
        let is_portable = |line: &&str| !["--", "\\", "SET ", "SELECT "].iter().any(|start| line.starts_with(start));
        let dump = output(command.args(["-t", pattern, "postgres"]));
        dump.lines().filter(|line| !line.is_empty()).filter(is_portable).flat_map(|line| [line, "\n"]).collect()
    }

    /// Runs statements. Returns a line for each row, with `|` between values.
    #[track_caller]
    pub fn sql(&self, statements: &str) -> String {
        output(&mut self.psql(statements))
    }
}
