//! The fault scenarios, with and without planted bugs.

use crate::{expect_status, scratch};

#[track_caller]
fn passes(scenario: &str, seeds: &str) {
    expect_status(0, &["explore", scenario, "--seeds", seeds, "--jobs", "1"]);
}

#[track_caller]
fn detects(scenario: &str, bug: &str) {
    let report = expect_status(1, &["explore", scenario, "--seeds", "1..201", "--jobs", "1", "--break", bug]);
    assert!(report.contains("violation"), "{report}");
}

/// Searches for a seed on which one of the bug's own invariants fails.
#[track_caller]
fn catches(bug: &str) {
    expect_status(0, &["planted", bug, "--jobs", "1"]);
}

/// Explores one seed after another until each of `events` has occurred. Any change to the server changes what a
/// given seed does.
#[track_caller]
fn exercises(scenario: &str, events: &[&str]) {
    let mut missing = events.to_vec();
    for seed in 1..100 {
        let report = expect_status(0, &["explore", scenario, "--seeds", &format!("{seed}..{}", seed + 1)]);
        missing.retain(|event| !report.contains(event) || report.contains(&format!(" 0 {event}")));
        if missing.is_empty() {
            return;
        }
    }
    panic!("{scenario} never exercised {missing:?}");
}

#[test]
fn a_push_that_overtakes_its_data_is_caught() {
    catches("push-overtakes-write");
}

#[test]
fn followers_stay_within_their_memory() {
    exercises("uneven_shards", &["writes refused for memory"]);
    #[cfg(debug_assertions)]
    catches("ignore-follower-memory");
}

#[test]
fn a_plan_without_a_warning_overfills_no_node() {
    exercises("full_moves", &["plans that fit", "plans that would overfill a node"]);
}

#[test]
fn idle_streams_leave_memory() {
    exercises("many_streams", &["appends to small streams"]);
    #[cfg(debug_assertions)]
    catches("seal-drops-entry");
}

#[test]
fn a_dead_node_is_repaired() {
    exercises("auto_repair", &["automatic repairs"]);
}

#[test]
fn all_features_work_together() {
    exercises(
        "all_features",
        &[
            "dead letters",
            "fired timers",
            "keyed deliveries",
            "done records",
            "restores with records",
            "restores",
            "slot migrations",
            "block files",
            "verified cache entries",
            "drills of skipped_entries_stay",
            "drills of deleted_retries_leave",
            "drills of returns_skip_backoff",
            "drills of timers_are_replaced",
            "drills of expiry_pauses_per_database",
            "drills of blocked_readers_wake",
        ],
    );
}

#[test]
#[cfg(debug_assertions)]
fn a_resumed_sweep_remembers_the_marks_that_it_has_reached() {
    let dir = scratch();
    let file = dir.path().join("passed").to_string_lossy().into_owned();
    let unreached = || {
        let report = expect_status(0, &["explore", "wal", "--seeds", "1..3", "--resume", &file, "--marks"]);
        report[report.find("reached ").expect("a summary of the marks")..].to_owned()
    };
    let first = unreached();
    assert!(first.contains("migration is done") && !first.starts_with("reached 0 "), "{first}");
    assert_eq!(unreached(), first);
}

#[test]
fn a_cluster_survives_the_faults_that_the_swarm_draws() {
    passes("swarm", "1..4");
}

#[test]
fn nothing_is_popped_for_a_silent_node() {
    exercises("silent_node", &["jobs for silent nodes"]);
}

#[test]
fn late_requests_change_nothing() {
    exercises(
        "late_requests",
        &[
            "writes abandoned in frozen nodes",
            "writes abandoned by the library",
            "commands that stayed blocked",
        ],
    );
}

#[test]
fn a_removed_node_redirects_its_clients_in_time() {
    passes("remove", "8..12");
}

#[test]
fn retries_dead_letters_and_timers_survive_faults() {
    exercises(
        "retries",
        &["redeliveries", "heartbeats", "dead letters", "fired timers", "dropped entries", "slot migrations"],
    );
}

#[test]
fn keys_rates_pauses_and_series_survive_faults() {
    exercises(
        "keys",
        &[
            "keyed deliveries",
            "dead workers",
            "returns to ID order",
            "pauses",
            "ordered replays",
            "waits for a turn",
            "waits under priorities",
            "filtered jobs",
            "unwanted jobs",
            "EVERY occurrences",
            "CRON occurrences",
            "skipped occurrences",
            "block files",
        ],
    );
}

#[test]
fn guarded_jobs_take_effect_once_despite_faults() {
    exercises(
        "receipts",
        &[
            "pipeline outputs",
            "stale receipts",
            "repeated settlements",
            "repeated tokens",
            "suspects",
            "aborted guards",
            "commits without a reply",
            "renewals",
            "delayed retries",
            "replays to one group",
            "slot migrations",
        ],
    );
}

#[test]
fn runs_commit_once_and_in_order_despite_faults() {
    exercises(
        "runs",
        &[
            "jobs taken ahead",
            "committed followers",
            "failed followers",
            "returned followers",
            "stranded followers",
            "timed-out followers",
            "early settlements",
            "installed snapshots",
            "aborted guards",
            "commits without a reply",
            "slot migrations",
        ],
    );
}

#[test]
fn jobs_with_records_end_once_despite_faults() {
    exercises(
        "records",
        &[
            "done records",
            "dead records",
            "cancelled records",
            "expired records",
            "dropped records",
            "shrunk records",
            "records done after a replay",
            "unique merges",
            "debounced merges",
            "released dependents",
            "unique jobs that waited",
            "debounced jobs that waited",
            "repeated submissions",
            "submissions without a reply",
            "guarded fan-outs",
            "cancels of running jobs",
            "refused guards of cancelled jobs",
            "installed snapshots",
            "slot migrations",
        ],
    );
}

#[test]
fn submitted_jobs_pass_a_backlog_of_fan_outs() {
    exercises("fan_outs", &["refused fan-outs"]);
}

#[test]
fn a_queue_drains_after_a_bad_day() {
    exercises(
        "bad_day",
        &[
            "failed handlers",
            "replayed letters",
            "runs with quotas after the faults",
            "drains with full memory",
            "drains with full disks",
            "drains behind a stuck key",
            "drains after a repack",
            "samples with evicted jobs",
            "samples with rewound jobs",
        ],
    );
}

#[test]
fn switchovers_and_forced_promotions_survive_faults() {
    exercises(
        "standby",
        &[
            "forced promotions",
            "breaks",
            "rollbacks",
            "password changes",
            "standby reads",
            "fired timers",
            "lock reads on the other cluster",
            "cross-slot writes",
            "verified keys",
            "runs that copied receipts",
            "runs that copied job records",
        ],
    );
}

#[test]
fn membership_changes_survive_faults_at_their_steps() {
    for scenario in ["join", "remove", "replace", "stale_copy", "zone_loss"] {
        passes(scenario, "1..2");
    }
}

#[test]
fn migrations_and_restores_survive_faults_at_their_steps() {
    passes("reshard", "1..3");
    passes("restore", "1..2");
}

/// A learner can apply entries before it has synced them, so the power loss takes some away.
#[test]
fn a_learner_that_loses_power_catches_up_before_it_is_promoted() {
    let dir = scratch();
    let file = dir.path().join("trace").to_string_lossy().into_owned();
    // About one seed in thirty does it.
    let happened = (39..339).any(|seed| {
        expect_status(0, &["run", "remove", "--seed", &seed.to_string(), "--trace-file", &file]);
        a_learner_loses_power(&std::fs::read_to_string(&file).unwrap())
    });
    assert!(happened, "no seed cuts the power of a learner");
}

fn a_learner_loses_power(trace: &str) -> bool {
    let mut learners = Vec::new();
    for line in trace.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [_, node, "group", group, "learner", "added"] => learners.push((node, group)),
            [_, _, "group", group, "joint" | "promoted"] => learners.retain(|&(_, other)| other != group),
            [_, node, "power", "off"] if learners.iter().any(|&(learner, _)| learner == node) => return true,
            _ => {}
        }
    }
    false
}

#[test]
fn the_wal_survives_crashes_and_disk_faults() {
    passes("wal", "1..6");
}

#[test]
fn raft_replicas_agree_after_crashes_and_partitions() {
    passes("raft", "1..2");
}

#[test]
fn a_cluster_that_does_not_sync_is_detected() {
    detects("smoke", "fsync");
}

#[test]
fn a_wal_that_does_not_sync_is_detected() {
    detects("wal", "fsync");
}

#[test]
#[cfg(debug_assertions)]
fn a_pipelined_command_that_misses_the_writes_ahead_of_it_is_detected() {
    catches("ignore-proposals");
}

#[test]
#[cfg(debug_assertions)]
fn a_leader_that_adopts_a_stale_state_is_detected() {
    catches("adopt-stale-state");
}

#[test]
fn replicas_that_overlook_a_power_loss_are_detected() {
    catches("boot");
}

#[test]
fn the_same_seed_gives_the_same_digest() {
    let run = || expect_status(0, &["run", "smoke", "--seed", "1", "--seconds", "6"]);
    let first = run();
    assert!(first.contains("digest"), "{first}");
    assert_eq!(run(), first);
}

mod system {
    use super::*;

    #[test]
    #[ignore = "system: run by `just test-system`"]
    fn raft_replicas_agree_after_losing_unsynced_entries() {
        passes("power", "1..5");
    }

    #[test]
    #[ignore = "system: run by `just test-system`"]
    fn a_full_run_repeats_byte_for_byte() {
        expect_status(0, &["meta", "--scenario", "smoke", "--seeds", "2..3"]);
        expect_status(0, &["meta", "--scenario", "replace", "--seeds", "2..3"]);
        expect_status(0, &["meta", "--scenario", "all_features", "--seeds", "2..3", "--pause"]);
        expect_status(0, &["meta", "--scenario", "standby", "--seeds", "11..12"]);
    }
}
