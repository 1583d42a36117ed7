//! Tests of staging and publishing, including interrupted and repeated commits.

use expect_test::expect;
use tidemill_model::execution::FailureKind;

use super::*;
use crate::files::sink::durable::record;
use crate::files::sink::owner::StagingLocation;

fn job(number: u8) -> JobId {
    format!("{number:032x}").parse().unwrap()
}

const FIRST: AttemptNumber = AttemptNumber(0);

fn output(folder: &Path, overwrite: bool) -> StagedOutput {
    StagedOutput { path: folder.join("out"), overwrite }
}

fn stage(output: &StagedOutput, job: JobId, attempt: AttemptNumber, parts: &[&str]) {
    for (index, text) in (0u32..).zip(parts) {
        let mut part = output.open_part((job, attempt, SubtaskIndex(index))).unwrap();
        part.write(text.as_bytes()).unwrap();
    }
}

/// Lists every file under a folder as `relative/path=text`.
fn tree(folder: &Path) -> Vec<String> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap()) {
        let name = entry.file_name().into_string().unwrap();
        if entry.path().is_dir() {
            files.extend(tree(&entry.path()).into_iter().map(|file| format!("{name}/{file}")));
        } else {
            files.push(format!("{name}={}", fs::read_to_string(entry.path()).unwrap()));
        }
    }
    files.sort();
    files
}

#[test]
fn commit_is_idempotent_and_publishes_no_other_attempts_files() {
    for parts in [&["a"][..], &["a", "b"]] {
        let folder = tempfile::tempdir().unwrap();
        let output = output(folder.path(), false);
        stage(&output, job(1), FIRST, &["old", "old", "old"]);
        stage(&output, job(1), FIRST.next(), parts);
        stage(&output, job(2), FIRST, &["other job"]);
        let attempts = vec![FIRST.next(); parts.len()];
        let published: &[&str] = if parts.len() == 1 { &["out=a"] } else { &["out/1=a", "out/2=b"] };
        let other = format!(".out.tidemill-{}-0/1=other job", job(2));
        for _ in 0..3 {
            output.commit(job(1), &attempts).unwrap();
            let mut expected = vec![other.clone()];
            expected.extend(published.iter().map(|&file| file.to_owned()));
            assert_eq!(tree(folder.path()), expected);
        }
        output.abort(job(2)).unwrap();
        assert_eq!(tree(folder.path()), published);
    }
}

#[test]
fn overwrite_replaces_files_and_folders_idempotently() {
    for (old, new) in [(1, 1), (1, 2), (2, 1), (3, 2)] {
        let folder = tempfile::tempdir().unwrap();
        let output = output(folder.path(), true);
        stage(&output, job(1), FIRST, &["x", "x", "x"][..old]);
        output.commit(job(1), &vec![FIRST; old]).unwrap();
        stage(&output, job(2), FIRST, &["a", "b"][..new]);
        let published: &[&str] = if new == 1 { &["out=a"] } else { &["out/1=a", "out/2=b"] };
        for _ in 0..3 {
            output.commit(job(2), &vec![FIRST; new]).unwrap();
            assert_eq!(tree(folder.path()), published, "{old} -> {new}");
        }
    }
}

#[test]
fn commit_interrupted_after_replacing_the_output_is_not_undone() {
    let folder = tempfile::tempdir().unwrap();
    let output = output(folder.path(), true);
    // A folder replaces a folder: the state after the exchange, before the old content is removed.
    let assembly = output.places().unwrap().assembly(job(2));
    fs::create_dir_all(&assembly).unwrap();
    fs::write(assembly.join("1"), "old").unwrap();
    fs::create_dir_all(&output.path).unwrap();
    for (name, text) in [("1", "new"), ("2", "new"), (&format!(".tidemill-{}", job(2)), "")] {
        fs::write(output.path.join(name), text).unwrap();
    }
    output.commit(job(2), &[FIRST, FIRST]).unwrap();
    assert_eq!(tree(folder.path()), ["out/1=new", "out/2=new"]);

    // A file replaces a folder.
    fs::remove_dir_all(&output.path).unwrap();
    fs::write(&output.path, "new").unwrap();
    name_job(&output.path, job(3));
    let staging = output.places().unwrap().staging(job(3), FIRST);
    fs::create_dir_all(staging.join("1")).unwrap();
    fs::write(staging.join("1/1"), "old").unwrap();
    output.commit(job(3), &[FIRST]).unwrap();
    assert_eq!(tree(folder.path()), ["out=new"]);
}

#[test]
fn commit_publishes_only_the_parts_of_the_given_attempts() {
    for overwrite in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let output = output(folder.path(), overwrite);
        let [second, third] = [FIRST.next(), FIRST.next().next()];
        stage(&output, job(1), FIRST, &["a0", "b0", "c0"]);
        stage(&output, job(1), second, &["a1", "b1"]);
        stage(&output, job(1), third, &["a2"]);
        for _ in 0..3 {
            output.commit(job(1), &[third, FIRST, FIRST]).unwrap();
            assert_eq!(tree(folder.path()), ["out/1=a2", "out/2=b0", "out/3=c0"]);
        }
    }
}

/// One commit step performed before a simulated crash. Part 1 comes from attempt 1, and part 2 from attempt 0.
type Interruption = fn(&StagedOutput, &StagingPaths);

#[test]
fn a_commit_that_was_interrupted_anywhere_is_completed_by_a_retry() {
    let assemble = |places: &StagingPaths, part: &str, attempt: AttemptNumber| {
        fs::create_dir_all(places.assembly(job(1))).unwrap();
        fs::rename(places.staging(job(1), attempt).join(part), places.assembly(job(1)).join(part)).unwrap();
    };
    let none: Interruption = |_, _| {};
    let first_part: Interruption = |_, places| {
        fs::create_dir_all(places.assembly(job(1))).unwrap();
        fs::rename(places.staging(job(1), FIRST.next()).join("1"), places.assembly(job(1)).join("1")).unwrap();
    };
    let mark: Interruption = |_, places| {
        File::create(places.assembly(job(1)).join(format!(".tidemill-{}", job(1)))).unwrap();
    };
    let publish: Interruption = |output, places| {
        name_job(&places.assembly(job(1)), job(1));
        let flags = if output.path.exists() { RenameFlags::EXCHANGE } else { RenameFlags::NOREPLACE };
        output.rename(&places.assembly(job(1)), flags).unwrap();
    };
    let drop_old: Interruption = |_, places| remove_all(vec![places.assembly(job(1))]).unwrap();
    let drop_one: Interruption = |_, places| remove_all(vec![places.staging(job(1), FIRST)]).unwrap();
    let steps: [(&str, &[Interruption]); 6] = [
        ("nothing done", &[none]),
        ("one part moved", &[first_part]),
        ("marked", &[mark]),
        ("published", &[mark, publish]),
        ("old content gone", &[mark, publish, drop_old]),
        ("one attempt's folder gone", &[mark, publish, drop_old, drop_one]),
    ];
    for overwrite in [false, true] {
        for (step, interruptions) in steps {
            let folder = tempfile::tempdir().unwrap();
            let output = output(folder.path(), overwrite);
            let places = output.places().unwrap();
            if overwrite {
                stage(&output, job(7), FIRST, &["old", "old", "old"]);
                output.commit(job(7), &[FIRST; 3]).unwrap();
            }
            stage(&output, job(1), FIRST, &["a0", "b0"]);
            stage(&output, job(1), FIRST.next(), &["a1", "b1"]);
            if step != "nothing done" && step != "one part moved" {
                assemble(&places, "1", FIRST.next());
                assemble(&places, "2", FIRST);
            }
            interruptions.iter().for_each(|interrupt| interrupt(&output, &places));
            for repetition in 0..2 {
                output.commit(job(1), &[FIRST.next(), FIRST]).unwrap();
                assert_eq!(
                    tree(folder.path()),
                    ["out/1=a1", "out/2=b0"],
                    "{step}, overwrite {overwrite}, {repetition}"
                );
            }
        }
    }
}

#[test]
fn commit_does_not_substitute_another_attempts_part_file() {
    let folder = tempfile::tempdir().unwrap();
    let output = output(folder.path(), false);
    stage(&output, job(1), FIRST, &["a0", "b0"]);
    stage(&output, job(1), FIRST.next(), &["a1"]);
    let error = output.commit(job(1), &[FIRST, FIRST.next()]).unwrap_err();
    assert!(matches!(error, Error::MissingParts { found: 1, wanted: 2, .. }), "{error}");
    output.abort(job(1)).unwrap();
    assert_eq!(tree(folder.path()), Vec::<String>::new());
}

#[test]
fn an_output_that_appears_during_the_job_is_not_replaced() {
    for parts in [&["a"][..], &["a", "b"]] {
        let folder = tempfile::tempdir().unwrap();
        let output = output(folder.path(), false);
        stage(&output, job(1), FIRST, parts);
        fs::write(&output.path, "foreign content").unwrap();
        let error = output.commit(job(1), &vec![FIRST; parts.len()]).unwrap_err();
        assert!(matches!(error, Error::Exists { .. }), "{error}");
        assert_eq!(error.kind(), FailureKind::InvalidInput);
        output.abort(job(1)).unwrap();
        assert_eq!(tree(folder.path()), ["out=foreign content"]);
    }
}

#[test]
fn commit_with_missing_parts_reports_their_count() {
    let folder = tempfile::tempdir().unwrap();
    let output = output(folder.path(), false);
    let error = output.commit(job(1), &[FIRST]).unwrap_err();
    assert!(matches!(error, Error::MissingParts { found: 0, wanted: 1, .. }), "{error}");
    stage(&output, job(1), FIRST, &["a"]);
    let error = output.commit(job(1), &[FIRST; 3]).unwrap_err();
    assert!(matches!(error, Error::MissingParts { found: 1, wanted: 3, .. }), "{error}");
    assert!(error.to_string().contains("1 of 3 parts"), "{error}");
}

#[test]
fn abort_without_staged_output_succeeds() {
    let folder = tempfile::tempdir().unwrap();
    let output = StagedOutput { path: folder.path().join("no/such/out"), overwrite: false };
    output.abort(job(1)).unwrap();
    stage(&output, job(1), FIRST, &["a"]);
    output.abort(job(1)).unwrap();
    output.abort(job(1)).unwrap();
    assert_eq!(tree(&folder.path().join("no/such")), Vec::<String>::new());
}

#[test]
fn output_path_without_a_file_name_is_refused() {
    let output = StagedOutput { path: "..".into(), overwrite: true };
    assert!(output.abort(job(1)).unwrap_err().to_string().contains("no file name"));
}

#[test]
fn output_is_renamed_after_its_parts_are_synced() {
    let folder = tempfile::tempdir().unwrap();
    let output = output(folder.path(), false);
    stage(&output, job(1), FIRST, &["a", "b"]);
    record::take(folder.path());
    output.commit(job(1), &[FIRST; 2]).unwrap();
    expect![[r#"
        rename .out.tidemill-00000000000000000000000000000001-0/1 to .out.tidemill-00000000000000000000000000000001-commit/1
        rename .out.tidemill-00000000000000000000000000000001-0/2 to .out.tidemill-00000000000000000000000000000001-commit/2
        sync folder .out.tidemill-00000000000000000000000000000001-commit
        rename .out.tidemill-00000000000000000000000000000001-commit to out
        sync folder
        sync folder
    "#]].assert_eq(&record::take(folder.path()));
}

#[test]
fn restart_without_checkpoints_removes_the_subtasks_old_staged_files() {
    let folder = tempfile::tempdir().unwrap();
    let output = output(folder.path(), false);
    let second = FIRST.next();
    stage(&output, job(1), FIRST, &["a0", "b0"]);
    stage(&output, job(2), FIRST, &["of another job"]);
    output.remove_earlier((job(1), second, SubtaskIndex(0))).unwrap();
    stage(&output, job(1), second, &["a1"]);
    let left = |job, attempt, file: &str| format!(".out.tidemill-{job}-{attempt}/{file}");
    let expected = [left(job(1), 0, "2=b0"), left(job(1), 1, "1=a1"), left(job(2), 0, "1=of another job")];
    assert_eq!(tree(folder.path()), expected);
}

#[test]
fn output_name_of_the_maximum_length_is_accepted() {
    for parts in [&["a"][..], &["a", "b"]] {
        let folder = tempfile::tempdir().unwrap();
        let name = "n".repeat(255);
        let output = StagedOutput { path: folder.path().join(&name), overwrite: false };
        stage(&output, job(1), FIRST, parts);
        output.commit(job(1), &vec![FIRST; parts.len()]).unwrap();
        let published = if parts.len() == 1 {
            vec![format!("{name}=a")]
        } else {
            vec![format!("{name}/1=a"), format!("{name}/2=b")]
        };
        assert_eq!(tree(folder.path()), published);
    }
    let too_long = StagedOutput { path: "n".repeat(256).into(), overwrite: false };
    let error = too_long.open_part((job(1), FIRST, SubtaskIndex(0))).unwrap_err();
    assert!(error.to_string().ends_with("choose a shorter name, of 255 bytes at most"), "{error}");
    assert_eq!(error.kind(), FailureKind::InvalidInput);
}

#[test]
fn full_disk_is_retryable_only_with_a_checkpoint() {
    let full = || io_error("write", Path::new("out"))(Errno::NOSPC.into());
    let (kind, message) = full().into_failure(false);
    assert_eq!(kind, FailureKind::InvalidInput);
    assert!(message.contains("No space left on device") && message.ends_with("start the job again"), "{message}");
    let (kind, message) = full().into_failure(true);
    assert_eq!(kind, FailureKind::Io);
    assert!(message.ends_with("retries from its newest checkpoint"), "{message}");
}

#[test]
fn symlink_loop_fails_permanently() {
    let folder = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink("out", folder.path().join("out")).unwrap();
    let error = output(folder.path(), true).open_part((job(1), FIRST, SubtaskIndex(0))).unwrap_err();
    assert!(error.to_string().contains("a symbolic link forms a loop"), "{error}");
    assert_eq!(error.kind(), FailureKind::InvalidInput);
}

#[test]
fn dead_processes_staged_output_is_removed_by_the_next_writer() {
    let folder = tempfile::tempdir().unwrap();
    let output = output(folder.path(), false);
    let owner = |job: JobId| output.places().unwrap().owner(job);
    let system = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    // Leftovers of an exited process, of another machine, and of a cluster job.
    for (number, owned_on) in [(1, Some(system.as_str())), (2, Some("another system")), (3, None)] {
        stage(&output, job(number), FIRST, &["left"]);
        owned_on.iter().for_each(|system| fs::write(owner(job(number)), system).unwrap());
    }
    let running = output.claim(job(4)).unwrap();
    stage(&output, job(4), FIRST, &["being written"]);
    let claimed = output.claim(job(5)).unwrap();
    let left: Vec<_> = [1, 2, 3, 4, 5]
        .into_iter()
        .filter(|job_number| !output.places().unwrap().stagings(job(*job_number)).unwrap().is_empty())
        .collect();
    assert_eq!(left, [2, 3, 4, 5]);
    drop((running, claimed));
    assert!(!owner(job(4)).exists() && !owner(job(5)).exists());
}
