//! A sink that writes in the background, and whose destination does not keep up.

use super::*;

#[test]
fn slow_sink_is_not_healthy_between_its_writes() {
    for (previous_write_ms, writing_ms, age_ms, verdict, text) in [
        (21_000, 900, 900, Verdict::Troubled, "waited 21s for its destination to take a write, and is waiting"),
        (6000, 900, 900, Verdict::Unconfirmed, "a write took 6s, and the next had to wait"),
        (50, 4000, 5000, Verdict::Unconfirmed, "a write has been waiting for 4s"),
        // These sinks have caught up, have rested, and are fast enough.
        (21_000, 0, 500, Verdict::Healthy, ""),
        (21_000, 900, 5000, Verdict::Healthy, ""),
        (2000, 900, 900, Verdict::Healthy, ""),
    ] {
        let mut job = working();
        set_commits(&mut job, CommitFigures { previous_write_ms, writing_ms, age_ms: Some(age_ms), ..committing() });
        assert_verdict(&job, verdict, text);
    }
}

#[test]
fn rare_writes_may_take_longer() {
    let mut job = working();
    job.checkpoints.as_mut().unwrap().interval = Duration::from_secs(60);
    set_commits(&mut job, CommitFigures { writing_ms: 6000, age_ms: Some(60_000), ..committing() });
    assert_verdict(&job, Verdict::Healthy, "");
}

/// Builds a job whose sink waits for 78 % of the time, and so holds up the vertex before it.
fn held_up() -> JobDetails {
    let mut job = working();
    for vertex in [2, 3] {
        set_waits(&mut job, vertex, WaitFigures { loaded_ms: 90_000, ..WaitFigures::default() });
    }
    edit(&mut job, 2, &[0, 1], |it| it.recent = work(1000, 100, 8000));
    edit(&mut job, 3, &[0, 1], |it| it.recent = Work { waiting_ms: 7800, ..work(1000, 8300, 0) });
    job
}

#[test]
fn sink_that_mostly_waits_is_no_congestion() {
    let causes = diagnose(&held_up());
    assert_eq!(causes.iter().map(|cause| cause.kind).collect::<Vec<_>>(), [CauseKind::SlowSystem]);
}

#[test]
fn slow_sink_is_not_told_to_rescale_during_a_change() {
    let mut job = held_up();
    job.is_sql = true;
    assert_verdict(&job, Verdict::Troubled, "tidemill rescale");
    job.reshapes.push(upgrade());
    assert_verdict(&job, Verdict::Troubled, "the change that is under way waits for it");
}

#[test]
fn busy_sink_is_explained_by_its_slow_writes() {
    let mut job = held_up();
    job.is_sql = true;
    job.graph.vertices[3].operators[0].name = "Sink out".into();
    edit(&mut job, 3, &[0, 1], |it| it.recent.waiting_ms = 3000);
    check(
        &job,
        expect![[r#"
            Busy: "Sink out" is busy 83 % of the time, at 200 records/s; raise the parallelism with `tidemill rescale`
        "#]],
    );
    set_commits(&mut job, CommitFigures { previous_write_ms: 4000, writing_ms: 900, ..committing() });
    assert_eq!(diagnose(&job)[0].kind, CauseKind::SlowSystem);
    assert_verdict(&job, Verdict::Troubled, "writes to a slow system: a write took 4s");
}

#[test]
fn slow_writes_do_not_explain_another_busy_step() {
    let mut job = held_up();
    let function = OperatorDescriptor { name: "Score".into(), uid: String::new() };
    job.graph.vertices[3].operators.insert(0, function);
    set_commits(&mut job, CommitFigures { writing_ms: 4000, ..committing() });
    edit(&mut job, 3, &[0, 1], |it| it.recent.waiting_ms = 0);
    edit(&mut job, 3, &[0, 1], |it| it.operators = vec![OperatorTime { position: 0, busy_ms: 8000 }]);
    assert_eq!(diagnose(&job)[0].kind, CauseKind::Busy);
}
