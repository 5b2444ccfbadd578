//! `weir-sim invariants`: every invariant with its topic, its description and the planted bugs it detects.

use clap::ValueEnum;

use crate::{
    faults::planted::Bug,
    invariants::{WORDS, in_words},
};

/// The topic of each invariant.
const TOPICS: [(&str, &str); 135] = [
    ("adds_are_kept", "durability"),
    ("nothing_invented", "durability"),
    ("acks_are_final", "delivery"),
    ("nothing_skipped", "delivery"),
    ("deliveries_are_counted", "delivery"),
    ("pending_is_settled", "delivery"),
    ("delivered_once", "delivery"),
    ("gone_clients_get_nothing", "delivery"),
    ("no_pop_for_a_silent_node", "delivery"),
    ("noack_leaves_nothing", "delivery"),
    ("jobs_end_once", "delivery"),
    ("attempts_are_bounded", "delivery"),
    ("retries_are_not_early", "time"),
    ("pending_is_bounded", "delivery"),
    ("timers_fire_once", "time"),
    ("retention_follows_acks", "delivery"),
    ("no_transient_errors", "liveness"),
    ("blocked_readers_wake", "liveness"),
    ("idle_consumers_are_removed", "delivery"),
    ("keys_keep_order", "ordering"),
    ("keyed_jobs_end", "delivery"),
    ("ready_jobs_are_delivered", "liveness"),
    ("keys_take_turns", "liveness"),
    ("priorities_hold", "ordering"),
    ("filters_hold", "delivery"),
    ("rates_hold", "limits"),
    ("pauses_hold", "delivery"),
    ("series_fire_once", "time"),
    ("series_do_not_overlap", "time"),
    ("counters_are_exact", "atomicity"),
    ("outputs_appear_once", "delivery"),
    ("effects_keep_order", "ordering"),
    ("fences_rise", "ordering"),
    ("only_live_receipts_count", "delivery"),
    ("guards_are_atomic", "atomicity"),
    ("repeats_are_recognized", "delivery"),
    ("failures_are_recorded", "delivery"),
    ("suspects_are_limited", "delivery"),
    ("buffers_are_safe", "delivery"),
    ("runs_are_linked", "delivery"),
    ("returns_spend_no_attempt", "delivery"),
    ("records_end_once", "delivery"),
    ("cancellations_are_final", "delivery"),
    ("names_follow_their_jobs", "delivery"),
    ("held_jobs_are_released_once", "delivery"),
    ("full_queues_drain", "liveness"),
    ("neighbors_are_spared", "limits"),
    ("memory_is_bounded", "limits"),
    ("idle_streams_fit", "limits"),
    ("skipped_entries_stay", "delivery"),
    ("deleted_retries_leave", "delivery"),
    ("returns_skip_backoff", "delivery"),
    ("rates_are_refunded", "delivery"),
    ("new_jobs_get_turns", "delivery"),
    ("joint_retries_are_free", "delivery"),
    ("tasks_are_honored", "delivery"),
    ("records_outlast_reruns", "delivery"),
    ("promoted_jobs_run", "delivery"),
    ("timers_are_replaced", "time"),
    ("expiry_pauses_per_database", "time"),
    ("ids_increase", "ordering"),
    ("pipelines_keep_order", "ordering"),
    ("mixed_pipelines_keep_order", "ordering"),
    ("refusals_did_nothing", "atomicity"),
    ("errors_are_expected", "atomicity"),
    ("transactions_are_whole", "atomicity"),
    ("reads_are_fresh", "consistency"),
    ("caches_converge", "consistency"),
    ("flushes_are_exact", "consistency"),
    ("listings_are_complete", "consistency"),
    ("estimates_are_kept", "consistency"),
    ("small_caps_hold", "consistency"),
    ("member_ranges_span_scores", "consistency"),
    ("jobs_follow_their_data", "consistency"),
    ("polls_are_fresh", "consistency"),
    ("polls_are_seen", "consistency"),
    ("linearizable", "consistency"),
    ("surface", "consistency"),
    ("collections", "consistency"),
    ("databases_act_as_servers", "consistency"),
    ("trims_are_exact", "consistency"),
    ("ends_in_time", "time"),
    ("records_expire_on_time", "time"),
    ("one_lease_holder", "time"),
    ("wait_converges", "WAIT"),
    ("wait_is_on_disk", "WAIT"),
    ("waits_are_honest", "WAIT"),
    ("answers_are_in_time", "time"),
    ("one_owner_per_slot", "sharding"),
    ("migrations_leave_nothing", "sharding"),
    ("restores_are_exact", "durability"),
    ("one_primary_at_a_time", "standby"),
    ("promotions_keep_writes", "standby"),
    ("switchovers_repeat_no_timer", "standby"),
    ("standby_shows_whole_transactions", "standby"),
    ("standby_converges", "standby"),
    ("standby_shows_source_states", "standby"),
    ("verification_finds_nothing", "standby"),
    ("standby_has_functions_and_users", "standby"),
    ("rollbacks_need_confirmation", "standby"),
    ("failing_logins_are_reported", "standby"),
    ("locks_last_their_ttl", "standby"),
    ("heals_in_time", "recovery"),
    ("shards_serve_soon", "recovery"),
    ("status_is_truthful", "recovery"),
    ("replicas_converge", "recovery"),
    ("settings_converge", "recovery"),
    ("equal_state_at_equal_index", "replication"),
    ("tables_agree", "replication"),
    ("damaged_nodes_stop", "disk"),
    ("block_files_are_intact", "disk"),
    ("bounds_are_kept", "limits"),
    ("requests_make_progress", "liveness"),
    ("leaders_are_stable", "liveness"),
    ("followers_catch_up", "liveness"),
    ("sick_nodes_cost_little", "sick nodes"),
    ("sick_nodes_do_not_lead", "sick nodes"),
    ("healthy_nodes_reply_correctly", "sick nodes"),
    ("late_requests_change_nothing", "sick nodes"),
    ("blocked_commands_outlast_outages", "sick nodes"),
    ("space_is_reclaimed", "disk"),
    ("time_follows_clocks", "time"),
    ("membership_converges", "membership"),
    ("voters_are_caught_up", "membership"),
    ("one_history_per_group", "membership"),
    ("one_identity_per_raft_id", "membership"),
    ("zone_loss_stops_no_shard", "membership"),
    ("stale_copies_are_fenced", "disk"),
    ("no_false_alarms", "disk"),
    ("one_leader_per_term", "Raft"),
    ("log_matching", "Raft"),
    ("watermarks_keep_order", "Raft"),
    ("raft_group", "Raft"),
    ("log", "disk"),
    ("nothing_panics", "crashes"),
];

/// The planted bugs that an invariant may be the one to catch.
fn bugs(name: &str) -> Vec<&'static str> {
    let catches = |bug: &&Bug| bug.caught_by().contains(&name);
    Bug::value_variants().iter().filter(catches).map(|bug| bug.name()).collect()
}

/// The table, for people.
pub(crate) fn table() -> String {
    let mut out = format!("{:<34}{:<14}{}\n", "invariant", "topic", "description");
    for (name, topic) in TOPICS {
        let by = match bugs(name).as_slice() {
            [] => "no planted bug; covered by unit tests".to_owned(),
            some => format!("detects: {}", some.join(", ")),
        };
        out.push_str(&format!("{name:<34}{topic:<14}{}\n{:48}{by}\n", in_words(name), ""));
    }
    let shared = weir_checker::check::ALL.len();
    out.push_str(&format!(
        "{} invariants: {shared} shared with the process tests, {} only in the simulator\n",
        TOPICS.len(),
        WORDS.len()
    ));
    out
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, path::Path};

    use super::*;
    use crate::invariants::drills::{ALTERNATE, JOINT, KINDS, PROMOTE, REFUND, RERUN, TASKS};

    /// Files of invariants: name and text.
    fn files() -> Vec<(String, String)> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let mut all = Vec::new();
        for dir in [root.join("src/invariants"), root.join("../tests/checker/src/check")] {
            for file in std::fs::read_dir(&dir).unwrap() {
                let path = file.unwrap().path();
                let name = path.file_stem().unwrap().to_string_lossy().into_owned();
                if !["mod", "drills", "keyed", "pair", "queue", "receipts", "records", "search", "waits"]
                    .contains(&name.as_str())
                {
                    all.push((name, std::fs::read_to_string(&path).unwrap()));
                }
            }
        }
        all
    }

    #[test]
    fn every_invariant_is_in_the_table_with_a_description() {
        let listed: BTreeSet<&str> = TOPICS.iter().map(|(name, _)| *name).collect();
        assert_eq!(listed.len(), TOPICS.len());
        let own = WORDS.iter().map(|(name, _)| *name);
        let known: BTreeSet<&str> = weir_checker::check::ALL.iter().map(|i| i.name).chain(own).collect();
        assert_eq!(listed, known);
        assert!(TOPICS.iter().all(|(name, _)| !in_words(name).is_empty()));
        for name in Bug::value_variants().iter().flat_map(|bug| bug.caught_by()) {
            assert!(listed.contains(name), "{name} is no invariant");
        }
    }

    /// By convention a test that shows an invariant broken is called "... is seen" or "... are seen".
    #[test]
    fn every_invariant_has_a_file_of_its_own_that_shows_it_broken() {
        let files = files();
        let names: BTreeSet<&str> = files.iter().map(|(name, _)| name.as_str()).collect();
        let mut expected: BTreeSet<&str> = TOPICS.iter().map(|(name, _)| *name).collect();
        // These check against a model or known replies, and the integration tests break them with planted bugs.
        let drills = KINDS
            .into_iter()
            .chain([REFUND, ALTERNATE, JOINT, TASKS, RERUN, PROMOTE])
            .map(|kind| kind.invariant);
        for name in [crate::invariants::LOG, crate::invariants::RAFT_GROUP].into_iter().chain(drills) {
            assert!(!bugs(name).is_empty(), "{name}");
            expected.remove(name);
        }
        assert_eq!(names, expected);
        for (name, text) in &files {
            let tests = text.split("#[cfg(test)]").nth(1).unwrap_or_default();
            assert!(tests.contains("_seen"), "{name}: no test shows it broken");
        }
    }
}
