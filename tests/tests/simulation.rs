//! Seeded simulations of the control plane check every invariant after each step, and eventual recovery.

use tidemill_tests::sim::{Scenario, TraceMode, play, simulate, simulate_all};

/// Commands that leaders propose in simulations. Publishing never fails permanently there.
const DECISIONS: [&str; 16] = [
    "CancelJob",
    "CompleteCheckpoint",
    "EndJob",
    "FailOver",
    "RecordGarbageDeleted",
    "RecordNotified",
    "RecordSchedule",
    "RecordStraggler",
    "RecordTakeover",
    "RecordTerminal",
    "RegisterBlob",
    "Relocate",
    "ReserveCheckpoints",
    "SetDraining",
    "StartCommitting",
    "SubmitJob",
];

#[test]
fn random_simulations_keep_invariants_and_recover() {
    let (totals, failures) = simulate_all(0, 200);
    println!("{totals}");
    let texts: Vec<String> = failures.iter().map(ToString::to_string).collect();
    assert!(texts.is_empty(), "{}", texts.join("\n"));
    // Guard against a vacuous simulation.
    assert!(totals.leaderships > 600 && totals.faults > 2000, "{totals}");
    assert!(totals.adopted > 500 && totals.published > 200 && totals.comparisons > 1000, "{totals}");
    for name in
        ["FailOver", "CompleteCheckpoint", "CancelJob", "RecordTakeover", "StartCommitting", "EndJob", "Relocate"]
    {
        assert!(totals.applied(name) > 20, "{name}: {totals}");
    }
    // Every kind of stale message and command must be rejected. Leases make a stale `Welcome` very rare, so the agent's
    // own tests cover that case.
    for kind in ["Deploy", "Cancel", "Acknowledge", "Finalize", "Release", "Checkpoint"] {
        assert!(totals.refused.get(kind).is_some_and(|count| *count > 3), "{kind}: {totals}");
    }
    for name in DECISIONS {
        assert!(totals.stale.get(name).is_some_and(|count| *count > 0), "{name}: {totals}");
    }
    assert!(totals.lingered > 0, "{totals}");
}

#[test]
fn two_runs_of_a_seed_are_equal() {
    for seed in [3, 17, 58] {
        let [first, second] = [(); 2].map(|()| simulate(seed, TraceMode::Silent));
        assert_eq!(first, second, "seed {seed}");
        assert_ne!(first.hash, simulate(seed + 1, TraceMode::Silent).hash);
    }
}

#[test]
fn scripted_scenarios_keep_every_invariant_and_recover() {
    for scenario in Scenario::ALL {
        let outcome = play(scenario, TraceMode::Silent);
        assert_eq!(outcome.failure, None, "{scenario}");
        let faults = match scenario {
            Scenario::LeaderStopped | Scenario::JobEndedMeanwhile | Scenario::DestinationAway => 1..=1,
            Scenario::MasterPanicsOverGrant | Scenario::MasterPanicsBesideCheckpoint => 3..=3,
            // Enough panics that the leader gives up and retries.
            Scenario::MasterPanicsOverCommit => 6..=u64::MAX,
        };
        let totals = outcome.totals;
        assert!(faults.contains(&totals.faults) && totals.tasks >= 8, "{scenario}: {totals}");
    }
}
