//! The snapshots that releases took of the scripts in `stored` still restore.
//!
//! Beside a script, `COMMIT.tar.xz` has a folder for each of [`SETTINGS`], with a savepoint and the job's last checkpoint.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tidemill_test_servers::{Folder, LocalCluster, output, until};

use crate::program::{ended, program, submission};

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stored");

const SETTINGS: [(&str, &[&str]); 3] = [
    ("heap", &["-Dstate.backend.type=hashmap"]),
    ("spilled", &["-Dstate.backend.type=hashmap", "-Dstate.memory.fixed-per-slot=1 b"]),
    ("rocksdb", &["-Dstate.backend.type=rocksdb"]),
];

/// A folder with `job.sql` and its archives. A recorded script never changes, so new operators get a further one.
#[derive(Clone, Copy)]
struct StoredJob {
    folder: &'static str,
    inserts: usize,
}

const FIRST: StoredJob = StoredJob { folder: "", inserts: 10 };
const JOBS: [StoredJob; 2] = [FIRST, StoredJob { folder: "later", inserts: 13 }];

impl StoredJob {
    fn script(self, rows_per_second: u32) -> String {
        let text = fs::read_to_string(Path::new(STORED).join(self.folder).join("job.sql")).unwrap();
        text.replace("$RATE", &rows_per_second.to_string())
    }
}

/// Runs the job to its end. Returns the number of updates of the count `first`, and the last checksum of each `INSERT`.
fn checksums(script: &str, arguments: &[&str]) -> (usize, BTreeMap<String, String>) {
    let printed = ended(program(STORED).args(["-e", script, "-p", "1"]).args(arguments)).unwrap();
    let update = |line: &str| {
        let (sign, row) = line.split_once('[')?;
        row.split_once(", ").filter(|_| sign.contains('+')).map(|(name, sum)| (name.to_owned(), sum.to_owned()))
    };
    (printed.matches("[first, ").count(), printed.lines().filter_map(update).collect())
}

/// Expects that the job continues from each snapshot, with its options, to the checksums of an undisturbed run.
fn assert_continues(job: StoredJob, snapshots: &[(PathBuf, &[&str])]) {
    let script = job.script(100_000);
    let (all_updates, expected) = checksums(&script, &[]);
    assert_eq!(expected.len(), job.inserts);
    for (snapshot, options) in snapshots {
        let (updates, sums) = checksums(&script, &[&["-s", snapshot.to_str().unwrap()], *options].concat());
        assert_eq!(sums, expected, "{snapshot:?}");
        assert!(updates < all_updates, "the job has begun anew instead of at {snapshot:?}");
    }
}

fn unpacked(archive: &Path) -> Folder {
    let folder = Folder::default();
    output(Command::new("tar").arg("-xJf").arg(archive).args(["-C", &folder.path("")]));
    folder
}

fn assert_archive_continues(job: StoredJob, archive: &Path) {
    let folder = unpacked(archive);
    let mut snapshots = Vec::new();
    for (name, options) in SETTINGS {
        for kind in ["savepoint", "checkpoint"] {
            snapshots.push((fs::canonicalize(folder.path(&format!("{name}/{kind}"))).unwrap(), options));
        }
    }
    assert_continues(job, &snapshots);
}

#[test]
fn first_savepoint_continues_with_each_backend() {
    assert_continues(FIRST, &SETTINGS.map(|(_, options)| (PathBuf::from("version-1"), options)));
}

#[test]
fn snapshots_of_each_release_continue() {
    for job in JOBS {
        let files = fs::read_dir(Path::new(STORED).join(job.folder)).unwrap().map(|entry| entry.unwrap().path());
        let archives: Vec<PathBuf> = files.filter(|path| path.extension().is_some_and(|end| end == "xz")).collect();
        assert!(!archives.is_empty());
        for archive in archives {
            assert_archive_continues(job, &archive);
        }
    }
}

/// The filter and the new count concern only rows behind the snapshots, so an undisturbed run has the same checksums.
#[test]
fn edit_continues_the_snapshots_of_an_earlier_planner() {
    let folder = unpacked(&Path::new(STORED).join("543abe5.tar.xz"));
    let edits = [
        ("INTERVAL '1' MINUTE));", "INTERVAL '1' MINUTE)) WHERE n < 500;"),
        ("k, window_start, window_end", "k, window_start, window_end HAVING COUNT(*) FILTER (WHERE n > 500) < 9"),
    ];
    let edited = edits.iter().fold(FIRST.script(100_000), |script, (old, new)| script.replace(old, new));
    let (all_updates, expected) = checksums(&edited, &[]);
    for (name, options) in SETTINGS {
        let snapshot = fs::canonicalize(folder.path(&format!("{name}/checkpoint"))).unwrap();
        let (updates, sums) =
            checksums(&edited, &[&["--accept-partial", "-s", snapshot.to_str().unwrap()], options].concat());
        assert_eq!(sums, expected, "{name}");
        assert!(updates < all_updates, "{name}");
    }
    let explained =
        FIRST.script(1).replace("EXECUTE", "EXPLAIN UPGRADE FROM 'heap/savepoint'").replace("'cumulated'", "'sliced'");
    let answer = ended(program(&folder.path("")).args(["-e", &explained])).unwrap();
    assert!(answer.contains("the edit plans slices") && answer.ends_with("The edit is refused.\n"), "{answer}");
}

#[test]
fn upgrade_runs_the_plan_of_an_earlier_planner() {
    let mut cluster = LocalCluster::start(1);
    let zone = "-Dtable.local-time-zone=UTC";
    cluster.job =
        output(&mut submission(&cluster, &FIRST.script(1), &["-p1", zone, "-s", &format!("{STORED}/version-1")]));
    cluster.await_checkpoint();
    let file = cluster.folder.write("job.sql", FIRST.script(2));
    let outcome = output(&mut cluster.command(&["upgrade", &cluster.job, &file, zone]));
    assert!(!outcome.contains("no trial"), "{outcome}");
}

/// `TIDEMILL_RECORD_COMMIT` names new archives that retain the snapshots.
#[test]
fn recorded_snapshots_continue() {
    let mut cluster = LocalCluster::start(1);
    for job in JOBS {
        let archive = match std::env::var("TIDEMILL_RECORD_COMMIT") {
            Ok(commit) => format!("{STORED}/{}/{commit}.tar.xz", job.folder),
            Err(_) => cluster.folder.path(&format!("new-{}.tar.xz", job.folder)),
        };
        assert!(!fs::exists(&archive).unwrap(), "{archive} exists; a release's golden files never change");
        let folder = Folder::default();
        for (name, options) in SETTINGS {
            record(&mut cluster, job, options, Path::new(&folder.path(name)));
        }
        output(Command::new("tar").args(["-cJf", &archive, "--numeric-owner", "-C", &folder.path(""), "."]));
        assert_archive_continues(job, Path::new(&archive));
    }
}

fn record(cluster: &mut LocalCluster, job: StoredJob, options: &[&str], to: &Path) {
    let retention = "-Dexecution.checkpointing.externalized-checkpoint-retention=RETAIN_ON_CANCELLATION";
    let mut command = submission(cluster, &job.script(10), options);
    cluster.job = output(command.args([retention, "-Dtable.local-time-zone=UTC", "-p", "1"]));
    until("the first windows have fired", || cluster.status()["records_read"].as_u64() > Some(130));
    output(cluster.command(&["savepoint", &cluster.job]).arg(to.join("savepoint")));
    cluster.await_checkpoint();
    output(&mut cluster.command(&["cancel", &cluster.job]));
    cluster.await_end();

    let newest = format!("checkpoints/{}", cluster.status()["latest_checkpoint"]);
    fs::rename(cluster.folder.path(&format!("checkpoints/{}", cluster.job)), to.join("checkpoints")).unwrap();
    std::os::unix::fs::symlink(newest, to.join("checkpoint")).unwrap();
}
