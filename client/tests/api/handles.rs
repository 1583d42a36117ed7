//! A program starts a job, watches it and stops it.

use tidemill::{Environment, JobStatus};

use crate::rows::{environment, ms};

#[test]
fn job_resumes_from_its_savepoint() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let (mut builder, mut counts) =
        (Environment::builder().parallelism(1).checkpoints(ms(50), &path("checkpoints")), Vec::new());
    for stage in ["first", "second"] {
        let env = builder.clone().with_arguments([""; 0]).unwrap();
        let numbers = env.generate_sequence(0.., Some(1000)).uid("numbers");
        let received = numbers.key_by(|_| 0_u64).count().uid("counts").map(|pair| pair.1).receiver();
        let mut job = env.execute_async(stage).unwrap();
        counts.extend(received.iter().take(10));
        assert!(job.stop_at_savepoint("relative").is_err() && job.status().unwrap() == JobStatus::Running);
        job.stop_at_savepoint(&path(stage)).unwrap();
        counts.extend(received);
        builder = builder.option("execution.state-recovery.path", path(stage));
    }
    assert!(counts.len() >= 20 && counts.iter().copied().eq(1..=counts.len() as u64), "{counts:?}");
}

#[test]
fn dropping_the_handle_ends_an_embedded_job() {
    let env = environment("streaming", 2);
    let numbers = env.generate_sequence(0.., Some(1000)).receiver();
    let mut job = env.execute_async("numbers").unwrap();
    assert!(
        job.stop_at_savepoint("/nowhere").unwrap_err().to_string().contains("has no execution.checkpointing.interval")
    );
    numbers.recv().unwrap();
    drop(job);
    numbers.iter().for_each(drop);
}
