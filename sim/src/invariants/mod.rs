//! Safety and liveness checks that only the simulator runs, one per file.
//!
//! They take observations and never drive the cluster. The checks of stream histories are in `weir_checker::check`.

pub(crate) mod attempts_are_bounded;
pub(crate) mod block_files_are_intact;
pub(crate) mod blocked_commands_outlast_outages;
pub(crate) mod blocked_readers_wake;
pub(crate) mod bounds_are_kept;
pub(crate) mod buffers_are_safe;
pub(crate) mod caches_converge;
pub(crate) mod cancellations_are_final;
pub(crate) mod collections;
pub(crate) mod counters_are_exact;
pub(crate) mod damaged_nodes_stop;
pub(crate) mod databases_act_as_servers;
pub(crate) mod drills;
pub(crate) mod effects_keep_order;
pub(crate) mod ends_in_time;
pub(crate) mod equal_state_at_equal_index;
pub(crate) mod failing_logins_are_reported;
pub(crate) mod failures_are_recorded;
pub(crate) mod fences_rise;
pub(crate) mod filters_hold;
pub(crate) mod flushes_are_exact;
pub(crate) mod followers_catch_up;
pub(crate) mod full_queues_drain;
pub(crate) mod guards_are_atomic;
pub(crate) mod heals_in_time;
pub(crate) mod healthy_nodes_reply_correctly;
pub(crate) mod held_jobs_are_released_once;
pub(crate) mod idle_consumers_are_removed;
pub(crate) mod idle_streams_fit;
pub(crate) mod jobs_end_once;
pub(crate) mod jobs_follow_their_data;
pub(crate) mod keyed;
pub(crate) mod keyed_jobs_end;
pub(crate) mod keys_keep_order;
pub(crate) mod keys_take_turns;
pub(crate) mod late_requests_change_nothing;
pub(crate) mod leaders_are_stable;
pub(crate) mod linearizable;
pub(crate) mod listings_are_complete;
pub(crate) mod locks_last_their_ttl;
pub(crate) mod log_matching;
pub(crate) mod membership_converges;
pub(crate) mod memory_is_bounded;
pub(crate) mod migrations_leave_nothing;
pub(crate) mod mixed_pipelines_keep_order;
pub(crate) mod names_follow_their_jobs;
pub(crate) mod neighbors_are_spared;
pub(crate) mod no_false_alarms;
pub(crate) mod no_pop_for_a_silent_node;
pub(crate) mod no_transient_errors;
pub(crate) mod nothing_panics;
pub(crate) mod one_history_per_group;
pub(crate) mod one_identity_per_raft_id;
pub(crate) mod one_leader_per_term;
pub(crate) mod one_lease_holder;
pub(crate) mod one_owner_per_slot;
pub(crate) mod one_primary_at_a_time;
pub(crate) mod only_live_receipts_count;
pub(crate) mod outputs_appear_once;
pub(crate) mod pair;
pub(crate) mod pauses_hold;
pub(crate) mod pending_is_bounded;
pub(crate) mod pending_is_settled;
pub(crate) mod polls_are_fresh;
pub(crate) mod polls_are_seen;
pub(crate) mod priorities_hold;
pub(crate) mod promotions_keep_writes;
pub(crate) mod queue;
pub(crate) mod rates_hold;
pub(crate) mod ready_jobs_are_delivered;
pub(crate) mod receipts;
pub(crate) mod records;
pub(crate) mod records_end_once;
pub(crate) mod records_expire_on_time;
pub(crate) mod repeats_are_recognized;
pub(crate) mod replicas_converge;
pub(crate) mod requests_make_progress;
pub(crate) mod restores_are_exact;
pub(crate) mod retention_follows_acks;
pub(crate) mod retries_are_not_early;
pub(crate) mod returns_spend_no_attempt;
pub(crate) mod rollbacks_need_confirmation;
pub(crate) mod runs_are_linked;
pub(crate) mod search;
pub(crate) mod series_do_not_overlap;
pub(crate) mod series_fire_once;
pub(crate) mod settings_converge;
pub(crate) mod shards_serve_soon;
pub(crate) mod sick_nodes_cost_little;
pub(crate) mod sick_nodes_do_not_lead;
pub(crate) mod space_is_reclaimed;
pub(crate) mod stale_copies_are_fenced;
pub(crate) mod standby_converges;
pub(crate) mod standby_has_functions_and_users;
pub(crate) mod standby_shows_source_states;
pub(crate) mod standby_shows_whole_transactions;
pub(crate) mod status_is_truthful;
pub(crate) mod surface;
pub(crate) mod suspects_are_limited;
pub(crate) mod switchovers_repeat_no_timer;
pub(crate) mod tables_agree;
pub(crate) mod time_follows_clocks;
pub(crate) mod timers_fire_once;
pub(crate) mod trims_are_exact;
pub(crate) mod verification_finds_nothing;
pub(crate) mod voters_are_caught_up;
pub(crate) mod wait_converges;
pub(crate) mod wait_is_on_disk;
pub(crate) mod waits;
pub(crate) mod watermarks_keep_order;
pub(crate) mod zone_loss_stops_no_shard;

/// The observation that made a check fail, in words, with the keys, IDs and times that are needed to investigate it.
///
/// It is written for the person who reads the report, and no code inspects it. It does not name the invariant, because
/// some checks serve several invariants, and some are polled until a deadline. The caller that decides that the run has
/// failed adds the name and the time, which makes a [`Violation`](weir_checker::check::Violation).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Evidence(String);

/// Builds [`Evidence`] from the arguments of `format!`.
macro_rules! evidence {
    ($($argument:tt)*) => {
        $crate::invariants::Evidence::new(format!($($argument)*))
    };
}
pub(crate) use evidence;

impl Evidence {
    pub(crate) fn new(text: String) -> Self {
        Self(text)
    }

    /// Attributes the observation to an invariant.
    pub(crate) fn against(self, invariant: &'static str) -> Breach {
        Breach { invariant, evidence: self }
    }
}

impl From<Evidence> for String {
    fn from(evidence: Evidence) -> String {
        evidence.0
    }
}

/// A failed check and its invariant, returned by code that checks several invariants but does not record the time.
#[derive(Debug)]
pub(crate) struct Breach {
    pub(crate) invariant: &'static str,
    pub(crate) evidence: Evidence,
}

/// Checked by the `wal`, `raft` and `power` scenarios against their own models.
pub(crate) const LOG: &str = "log";
pub(crate) const RAFT_GROUP: &str = "raft_group";

/// Name and description of each invariant that only the simulator checks.
pub(crate) const WORDS: [(&str, &str); 119] = [
    (one_leader_per_term::NAME, "at most one node leads a group in a term"),
    (equal_state_at_equal_index::NAME, "replicas that applied the same index have the same state"),
    (tables_agree::NAME, "a replica's counters and indexes equal a recount, and each job is in one place"),
    (log_matching::NAME, "log entries with the same index and term are identical"),
    (one_owner_per_slot::NAME, "each slot is owned by at most one shard"),
    (
        migrations_leave_nothing::NAME,
        "after a migration, each shard holds exactly its slots in the cluster map",
    ),
    (
        restores_are_exact::NAME,
        "a restored key appears at once and equals the backup, and each step runs once",
    ),
    (caches_converge::NAME, "a stale key in a client-side cache is invalidated"),
    (
        no_pop_for_a_silent_node::NAME,
        "a job that is added over 1 s after a node went silent is not popped or delivered for it",
    ),
    (
        sick_nodes_cost_little::NAME,
        "while one node is sick, clients of the others stall for at most 5 s in all, and those nodes stay ready",
    ),
    (sick_nodes_do_not_lead::NAME, "a sick node soon leads no shard, and no healthy node is blamed"),
    (
        healthy_nodes_reply_correctly::NAME,
        "while one node is sick, WAIT, SCAN, KEYS and DBSIZE work on the plain ports of the others",
    ),
    (
        late_requests_change_nothing::NAME,
        "a request that its client has given up on does not undo a later write",
    ),
    (
        blocked_commands_outlast_outages::NAME,
        "a blocked command on the plain port survives the loss of the majority",
    ),
    (jobs_follow_their_data::NAME, "on the plain port, a job appears after the data pipelined ahead of it"),
    (polls_are_fresh::NAME, "a group read that is not logged misses no acknowledged entry"),
    (polls_are_seen::NAME, "a group read that is not logged resets the idle time of its consumer"),
    (wait_converges::NAME, "after the faults, WAIT counts all other replicas, whichever nodes lead"),
    (wait_is_on_disk::NAME, "when WAIT returns k, the write is on the disks of k other nodes"),
    (linearizable::NAME, "commands on streams that are deleted and recreated are linearizable"),
    (surface::NAME, "transactions, entry deletions, XNACK and bit commands are linearizable"),
    (collections::NAME, "list, sorted set and hash commands are linearizable"),
    (
        mixed_pipelines_keep_order::NAME,
        "pipelined writes, reads and scripts take effect in order, at most once, and see only committed writes",
    ),
    (records_expire_on_time::NAME, "a deduplication record lasts for its duration and is then freed"),
    (databases_act_as_servers::NAME, "databases share no keys, and a script that lists keys is atomic"),
    (one_lease_holder::NAME, "a lease has at most one holder at a time"),
    (ends_in_time::NAME, "a key with a TTL is readable until it expires and never afterwards"),
    (
        damaged_nodes_stop::NAME,
        "a node exits only after its removal, or after a disk fault with an error that names the cause",
    ),
    (
        watermarks_keep_order::NAME,
        "snapshots hold only applied entries, applied entries are durable on a majority, and indexes never decrease",
    ),
    (bounds_are_kept::NAME, "queues and connection counts stay within their configured limits"),
    (no_transient_errors::NAME, "without a fault or an operation, no client gets TRYAGAIN or CLUSTERDOWN"),
    (
        flushes_are_exact::NAME,
        "a flush on the plain port deletes every earlier key, and a refused one deletes none",
    ),
    (
        listings_are_complete::NAME,
        "on the plain port, KEYS, SCAN and DBSIZE include every key, also while slots move",
    ),
    (
        status_is_truthful::NAME,
        "the status shows dead and frozen members, is not healthy while a replica is down, and is healthy after recovery",
    ),
    (nothing_panics::NAME, "no task of a node panics"),
    (heals_in_time::NAME, "after the faults every key is written again within ten election timeouts"),
    (
        shards_serve_soon::NAME,
        "after the faults a shard with a majority of its replicas serves within four election timeouts",
    ),
    (replicas_converge::NAME, "after the faults all replicas reach the same index"),
    (
        settings_converge::NAME,
        "after the faults all nodes use the last setting that a plain port acknowledged, and all shards the configured block limits",
    ),
    (pending_is_settled::NAME, "a consumer can reread and acknowledge its pending entries"),
    (
        requests_make_progress::NAME,
        "on slow disks and links, writes and reads keep succeeding, and do so again within 15 s of a fault",
    ),
    (leaders_are_stable::NAME, "without a fault, leadership only moves to the preferred leader"),
    (
        followers_catch_up::NAME,
        "a restarted replica catches up under steady writes, with at most one snapshot per leader",
    ),
    (
        space_is_reclaimed::NAME,
        "no write is refused for disk space while live data is under a fifth of the volume",
    ),
    (
        time_follows_clocks::NAME,
        "ids follow a majority's forward clock step within 10 s and never run ahead of it",
    ),
    (
        membership_converges::NAME,
        "every membership change ends with full redundancy and no joint configuration",
    ),
    (voters_are_caught_up::NAME, "a new voter has every entry that was committed before it joined the group"),
    (one_history_per_group::NAME, "a group is initialized once, and each leader has all committed entries"),
    (one_identity_per_raft_id::NAME, "a Raft ID is never given to a second node"),
    (zone_loss_stops_no_shard::NAME, "every shard accepts writes while one of three zones is lost"),
    (
        stale_copies_are_fenced::NAME,
        "a restored directory is fenced within 2 s of reaching a peer that saw a later state",
    ),
    (no_false_alarms::NAME, "checksums raise no alarm, and no intact directory is fenced as rolled back"),
    (
        block_files_are_intact::NAME,
        "no block file is damaged or missing without a disk fault, and damage is repaired",
    ),
    (
        trims_are_exact::NAME,
        "a stream holds exactly the entries that deletions, trims and RETAIN-BYTES leave",
    ),
    (jobs_end_once::NAME, "under a group policy, every job is acknowledged or dead-lettered, exactly once"),
    (attempts_are_bounded::NAME, "a job is delivered at most MAXDELIVER times, and never after it has ended"),
    (retries_are_not_early::NAME, "a job is delivered again only after its release and its back-off"),
    (pending_is_bounded::NAME, "a group stays within MAXPENDING, and a limit of 1 delivers jobs in order"),
    (
        timers_fire_once::NAME,
        "a timer appends one entry, not before its time, and a cancelled one appends none",
    ),
    (
        retention_follows_acks::NAME,
        "RETAIN-UNACKED keeps the entries that a group needs and drops all others",
    ),
    (blocked_readers_wake::NAME, "after the faults, a blocked reader receives an available job within 3 s"),
    (idle_consumers_are_removed::NAME, "CONSUMERTTL removes every consumer that has stopped reading"),
    (keys_keep_order::NAME, "at most PERKEY jobs of a key are pending, and they start in ID order"),
    (keyed_jobs_end::NAME, "every job of a keyed queue ends, and comes back only if it is replayed"),
    (ready_jobs_are_delivered::NAME, "a blocked key delays no other"),
    (keys_take_turns::NAME, "a ready key waits for at most one turn of each other key at its priority"),
    (priorities_hold::NAME, "urgent jobs go first, and less urgent ones get their share under PRIORITYRATIO"),
    (filters_hold::NAME, "a job that a filter rejects is never delivered, and stays if no group wants it"),
    (rates_hold::NAME, "no window exceeds RATE or KEYRATE, even if all clocks step forward"),
    (pauses_hold::NAME, "nothing is delivered from a paused group or key"),
    (
        series_fire_once::NAME,
        "a recurring timer appends one entry per occurrence, and one for all that it missed",
    ),
    (series_do_not_overlap::NAME, "a NOOVERLAP series skips exactly while its previous entry is unfinished"),
    (counters_are_exact::NAME, "a counter that is incremented under a guard counts every job once"),
    (outputs_appear_once::NAME, "every job of a pipeline commits once at each step, and has one output"),
    (effects_keep_order::NAME, "the jobs of a key commit in order, despite late workers and replays"),
    (fences_rise::NAME, "each attempt in a group has its own fence, and later ones have higher fences"),
    (only_live_receipts_count::NAME, "a stale receipt has no effect, and a live one is not rejected"),
    (guards_are_atomic::NAME, "a guarded transaction or script that fails leaves nothing behind"),
    (
        repeats_are_recognized::NAME,
        "a repeated XSETTLE reports its earlier effect, and a repeated TOKEN returns the same jobs",
    ),
    (
        failures_are_recorded::NAME,
        "ERROR reaches the next attempt or the dead letter, and a retry waits for DELAY",
    ),
    (suspects_are_limited::NAME, "XTAKE marks each suspect, and delivers at most SUSPECTS of them"),
    (buffers_are_safe::NAME, "XTAKE keeps to AHEAD, and takes no suspect or last attempt ahead"),
    (
        runs_are_linked::NAME,
        "a run has at most RUN consecutive jobs of a key, and only a follower can be early",
    ),
    (returns_spend_no_attempt::NAME, "a returned job, or a follower in a broken run, spends no attempt"),
    (records_end_once::NAME, "a job with a record ends exactly once, in a state that says how"),
    (cancellations_are_final::NAME, "nothing commits after a job's cancellation"),
    (names_follow_their_jobs::NAME, "a UNIQUE or DEBOUNCE name is taken exactly while its job is unfinished"),
    (
        held_jobs_are_released_once::NAME,
        "a held job is appended once, after its delay and as soon as its inputs have ended",
    ),
    (
        full_queues_drain::NAME,
        "once handlers succeed again, every job commits once, however full the nodes are",
    ),
    (
        neighbors_are_spared::NAME,
        "the bookkeeping of a failing queue causes no OOM, and delays no other queue",
    ),
    (memory_is_bounded::NAME, "pinned memory stays within maxmemory plus the reserve"),
    (
        idle_streams_fit::NAME,
        "small streams that together exceed maxmemory get no OOM, and keep their entries",
    ),
    (drills::SKIPPED_ENTRIES_STAY, "RETAIN-UNACKED keeps an entry that no group has finished"),
    (
        drills::DELETED_RETRIES_LEAVE,
        "a retry whose entry is deleted counts as dropped and frees its place under MAXPENDING",
    ),
    (drills::RETURNS_SKIP_BACKOFF, "a job returned with XNACK SILENT is available at once"),
    (drills::RATES_ARE_REFUNDED, "a job returned with XSETTLE UNSTARTED does not count toward RATE"),
    (drills::NEW_JOBS_GET_TURNS, "with RETRIES ALTERNATE, other jobs start although a retry is always due"),
    (drills::JOINT_RETRIES_ARE_FREE, "with TOGETHER, jobs that fail together again spend no attempt"),
    (
        drills::TASKS_ARE_HONORED,
        "a job that is set aside goes only to a take that names its task, and ends at its own limit",
    ),
    (
        drills::RECORDS_OUTLAST_RERUNS,
        "a replay finds the inputs of its job, and a rewind runs no cancelled job",
    ),
    (
        drills::PROMOTED_JOBS_RUN,
        "XPROMOTE releases a scheduled job, and a job of the missing default group ends in the group that takes it",
    ),
    (drills::ESTIMATES_ARE_KEPT, "a HyperLogLog counts all that was added or merged"),
    (drills::SMALL_CAPS_HOLD, "MAXLEN ~ leaves at most twice its length"),
    (drills::MEMBER_RANGES_SPAN_SCORES, "once a range by member has covered several scores, it always does"),
    (drills::TIMERS_ARE_REPLACED, "XSCHEDULE ADD REPLACE moves a waiting timer and re-arms a fired one"),
    (
        drills::EXPIRY_PAUSES_PER_DATABASE,
        "an import pauses expiry only in the databases that it follows, until it ends",
    ),
    (
        one_primary_at_a_time::NAME,
        "a primary and its standby never both take writes, unless promoted by force",
    ),
    (
        promotions_keep_writes::NAME,
        "a switchover loses no write, and a forced promotion only those after its reported moment",
    ),
    (switchovers_repeat_no_timer::NAME, "a timer fires on one cluster of a pair only"),
    (standby_shows_whole_transactions::NAME, "a reader of a standby never sees half of a transaction"),
    (standby_converges::NAME, "every operation on a pair ends, and the standby then equals the primary"),
    (
        standby_shows_source_states::NAME,
        "the slots that a standby's shard shares with a shard of the primary are as they once were there",
    ),
    (
        verification_finds_nothing::NAME,
        "verification never finds a difference between a standby and its primary",
    ),
    (
        standby_has_functions_and_users::NAME,
        "a standby has every function and user that was acknowledged before its reported moment",
    ),
    (
        rollbacks_need_confirmation::NAME,
        "after a rollback of the primary, the standby keeps and reports its newer data until the operator confirms",
    ),
    (
        failing_logins_are_reported::NAME,
        "a failing login between the clusters is reported on both, and stops a switchover",
    ),
    (
        locks_last_their_ttl::NAME,
        "a key or hash field lasts for its TTL on both clusters of a pair, whatever their clocks show",
    ),
    (LOG, "the WAL recovers all synced entries in order, or reports corruption"),
    (RAFT_GROUP, "all replicas apply the same sequence, and each proposal's reported outcome is correct"),
];

/// An invariant in words.
pub(crate) fn in_words(name: &str) -> &'static str {
    let shared = weir_checker::check::ALL.iter().find(|invariant| invariant.name == name).map(|i| i.words);
    let own = || WORDS.iter().find(|(known, _)| *known == name).map(|(_, words)| *words);
    shared.or_else(own).unwrap_or("")
}
