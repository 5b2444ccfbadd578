//! `weir-sim planted`: verifies that each planted bug is detected by the expected scenario and invariants.

use std::{collections::BTreeSet, process::ExitCode, time::Instant};

use clap::ValueEnum;
use weir_env::planted::Bug as ServerBug;

use super::subprocess;
use crate::{faults::planted::Bug, scenarios::Scenario};

impl Bug {
    /// The scenario that has to find it.
    pub(crate) fn scenario(self) -> Scenario {
        let bug = match self {
            Self::Server(bug) => bug,
            Self::Boot => return Scenario::Power,
            Self::RetryWithoutDedup => return Scenario::ExactlyOnce,
        };
        match bug {
            ServerBug::NoSync => Scenario::PowerLoss,
            ServerBug::ReplyBeforeCommit => Scenario::Failover,
            ServerBug::ClockInApply | ServerBug::UnorderedApply => Scenario::Smoke,
            ServerBug::WaitCountsSelf | ServerBug::WaitCountsUnsynced | ServerBug::WaitIgnoresNewLeader => {
                Scenario::Wait
            }
            ServerBug::NoReadIndex
            | ServerBug::LateAckConfirmsLeader
            | ServerBug::UnconfirmedPoll
            | ServerBug::ForgetSeenTime
            | ServerBug::DoneThoughOverwritten => Scenario::Partition,
            ServerBug::SnapshotWithoutPending | ServerBug::PurgeTooMuch => Scenario::SnapshotCatchUp,
            ServerBug::SnapshotWithoutDedup | ServerBug::KeepExpiredRecords => Scenario::ExactlyOnce,
            ServerBug::VoteInMemory => Scenario::PowerLoss,
            ServerBug::TornTail => Scenario::Wal,
            ServerBug::ServeTheGone | ServerBug::ForgetNoack | ServerBug::DeadlineStartsAgain => {
                Scenario::Blocking
            }
            ServerBug::QueueWithoutBound => Scenario::Overload,
            ServerBug::LeaderRestore => Scenario::PowerLoss,
            ServerBug::HalfExec => Scenario::Transactions,
            ServerBug::VersionAfterExpiry | ServerBug::ExpiryByClock => Scenario::Expiry,
            ServerBug::ForgetAGroup => Scenario::Refs,
            ServerBug::PushOvertakesWrite => Scenario::PlainPort,
            ServerBug::SnapshotWithoutReleased => Scenario::Nack,
            ServerBug::ForwardAgain | ServerBug::IgnoreReceipts | ServerBug::ForgetSharedSettings => {
                Scenario::PlainPort
            }
            ServerBug::SplitScript
            | ServerBug::DrawForItself
            | ServerBug::PopTwice
            | ServerBug::AdoptStaleState
            | ServerBug::IgnoreProposals => Scenario::Collections,
            ServerBug::LoseInvalidation => Scenario::PlainPort,
            ServerBug::PopForSilentNode => Scenario::SilentNode,
            ServerBug::IgnoreLinkDirection
            | ServerBug::NoProbation
            | ServerBug::WaitForOldLeader
            | ServerBug::IgnoreLostFiles => Scenario::SickNode,
            ServerBug::RunStaleInput | ServerBug::IgnoreRevocation | ServerBug::BlockedGivesUp => {
                Scenario::LateRequests
            }
            ServerBug::KeepTheEnded => Scenario::Leases,
            ServerBug::IgnoreFreeSpace => Scenario::SmallDisk,
            ServerBug::FixedTimeouts => Scenario::SlowCluster,
            ServerBug::NoLogPin => Scenario::BusyCatchUp,
            ServerBug::ReusedRaftId => Scenario::Replace,
            ServerBug::RivalGroup | ServerBug::EarlyPromotion | ServerBug::AbandonedJoint => Scenario::Join,
            ServerBug::NoFence => Scenario::StaleCopy,
            ServerBug::TwoOwners | ServerBug::ThawOnTimeout => Scenario::Reshard,
            ServerBug::RepeatLoadStep => Scenario::Restore,
            ServerBug::TwoPrimaries
            | ServerBug::HalfTransaction
            | ServerBug::PublishBySection
            | ServerBug::TrustVersions
            | ServerBug::FollowRollback
            | ServerBug::LagWithoutCatalog
            | ServerBug::OwnClockAfterPromotion
            | ServerBug::StandbyShowsExpired => Scenario::Standby,
            ServerBug::UnsyncedManifest | ServerBug::DeleteReferencedFile => Scenario::ColdStreams,
            ServerBug::IgnoreUnnamedKeys | ServerBug::ForgetDatabase => Scenario::Databases,
            ServerBug::LoseDeadLetter
            | ServerBug::ExtraAttempt
            | ServerBug::ConstantBackoff
            | ServerBug::StaleHeartbeat
            | ServerBug::ForgetFiredToken
            | ServerBug::SnapshotWithoutTimers
            | ServerBug::DropOnFirstAck
            | ServerBug::DropSkipped
            | ServerBug::KeepDeletedRetries
            | ServerBug::SilentBackoff
            | ServerBug::NoRefund
            | ServerBug::NoAlternation
            | ServerBug::NoJointRetries
            | ServerBug::IgnoreTasks
            | ServerBug::IgnoreOwnAttempts
            | ServerBug::CancelSkipsDropped
            | ServerBug::NoAdoption
            | ServerBug::IgnoreReplace
            | ServerBug::MergeNothing
            | ServerBug::TrimWholeBlocks
            | ServerBug::SkipMemberRange
            | ServerBug::PauseAllDatabases
            | ServerBug::DeadLetterWithoutWake => Scenario::Retries,
            ServerBug::ExtraPerKey
            | ServerBug::IndexWithoutKeys
            | ServerBug::KeysShareLimit
            | ServerBug::ShortRateWindow
            | ServerBug::ExtraKeyRate
            | ServerBug::StepRefillsRate
            | ServerBug::ShortPause
            | ServerBug::IgnoreOnDead
            | ServerBug::RetriesGoFirst
            | ServerBug::IgnorePriority
            | ServerBug::FilterByPrefix
            | ServerBug::RollbackNarrows
            | ServerBug::SeriesOverlap
            | ServerBug::SeriesBurst
            | ServerBug::RepeatOccurrence => Scenario::Keys,
            ServerBug::StaleReceiptAccepted
            | ServerBug::GuardAppliedTwice
            | ServerBug::UnlimitedSuspects
            | ServerBug::HalfAGuardedTransaction => Scenario::Receipts,
            ServerBug::EarlyCommit | ServerBug::ReturnSpendsAttempt | ServerBug::AheadTakesAnything => {
                Scenario::Runs
            }
            ServerBug::DeletedJobIsDone
            | ServerBug::CommitAfterCancel
            | ServerBug::NameOutlivesJob
            | ServerBug::ReleaseEarly
            | ServerBug::StoredJobsStayHeld
            | ServerBug::ReleaseTwice => Scenario::Records,
            ServerBug::FullRefusesCommits
            | ServerBug::FullRefusesDeadLetters
            | ServerBug::NoQuotas
            | ServerBug::RecallWithoutKeys
            | ServerBug::KeepSpentKeys
            | ServerBug::RepackDropsEntry => Scenario::BadDay,
            ServerBug::FanOutsBlockQueue => Scenario::FanOuts,
            ServerBug::IgnoreFollowerMemory => Scenario::UnevenShards,
            ServerBug::PlanByCount => Scenario::FullMoves,
            ServerBug::SealDropsEntry => Scenario::ManyStreams,
            ServerBug::SkipShardRepair => Scenario::AutoRepair,
        }
    }

    /// Invariants that describe it. Anything else that fails is another bug.
    pub(crate) fn caught_by(self) -> &'static [&'static str] {
        const LOST: [&str; 7] = [
            "adds_are_kept",
            "acks_are_final",
            "nothing_invented",
            "nothing_skipped",
            "reads_are_fresh",
            "equal_state_at_equal_index",
            "linearizable",
        ];
        let bug = match self {
            Self::Server(bug) => bug,
            Self::Boot => {
                return &[
                    "raft_group",
                    "adds_are_kept",
                    "log_matching",
                    "equal_state_at_equal_index",
                    "damaged_nodes_stop",
                ];
            }
            Self::RetryWithoutDedup => return &["nothing_invented"],
        };
        match bug {
            ServerBug::NoSync | ServerBug::TornTail => &[
                "log",
                "adds_are_kept",
                "acks_are_final",
                "nothing_invented",
                "nothing_skipped",
                "reads_are_fresh",
                "equal_state_at_equal_index",
                "linearizable",
                "nothing_panics",
                "damaged_nodes_stop",
                "wait_is_on_disk",
                "log_matching",
                "one_leader_per_term",
                "delivered_once",
                "block_files_are_intact",
            ],
            ServerBug::ReplyBeforeCommit => &LOST,
            // With both, openraft's assertion fails first: a new leader's term must be above that of its log.
            ServerBug::VoteInMemory => &["one_leader_per_term", "nothing_panics"],
            ServerBug::LeaderRestore => &["nothing_panics", "log_matching", "adds_are_kept"],
            ServerBug::DoneThoughOverwritten => &[
                "adds_are_kept",
                "equal_state_at_equal_index",
                "log_matching",
                "nothing_invented",
                "one_leader_per_term",
                "guards_are_atomic",
            ],
            ServerBug::ClockInApply | ServerBug::UnorderedApply => {
                &["equal_state_at_equal_index", "pipelines_keep_order", "ids_increase"]
            }
            ServerBug::IgnoreProposals => &["mixed_pipelines_keep_order"],
            ServerBug::KeepExpiredRecords => &["records_expire_on_time"],
            ServerBug::WaitIgnoresNewLeader => &["wait_converges"],
            ServerBug::WaitCountsSelf => &["waits_are_honest", "wait_is_on_disk"],
            ServerBug::WaitCountsUnsynced => &["wait_is_on_disk", "waits_are_honest"],
            ServerBug::NoReadIndex => &["reads_are_fresh", "linearizable"],
            ServerBug::LateAckConfirmsLeader => &["reads_are_fresh", "linearizable", "polls_are_fresh"],
            ServerBug::SnapshotWithoutPending => &[
                "equal_state_at_equal_index",
                "nothing_skipped",
                "refusals_did_nothing",
                "deliveries_are_counted",
            ],
            ServerBug::SnapshotWithoutDedup => &["nothing_invented", "equal_state_at_equal_index"],
            ServerBug::ServeTheGone => &["gone_clients_get_nothing"],
            ServerBug::ForgetNoack => &["noack_leaves_nothing"],
            ServerBug::QueueWithoutBound => &["bounds_are_kept"],
            ServerBug::DeadlineStartsAgain => &["answers_are_in_time"],
            ServerBug::HalfExec => &["surface", "equal_state_at_equal_index", "transactions_are_whole"],
            ServerBug::ExpiryByClock => &["ends_in_time"],
            ServerBug::ForgetAGroup => &["surface"],
            ServerBug::TwoOwners | ServerBug::ThawOnTimeout => &["one_owner_per_slot"],
            ServerBug::TwoPrimaries => &["one_primary_at_a_time"],
            ServerBug::HalfTransaction => {
                &["standby_shows_source_states", "standby_shows_whole_transactions"]
            }
            ServerBug::PublishBySection | ServerBug::TrustVersions => &["standby_shows_source_states"],
            ServerBug::FollowRollback => &["rollbacks_need_confirmation"],
            ServerBug::LagWithoutCatalog => &["standby_has_functions_and_users"],
            ServerBug::OwnClockAfterPromotion | ServerBug::StandbyShowsExpired => &["locks_last_their_ttl"],
            ServerBug::IgnoreUnnamedKeys => &["databases_act_as_servers"],
            ServerBug::ForgetDatabase => &["equal_state_at_equal_index", "databases_act_as_servers"],
            ServerBug::RepeatLoadStep => &["restores_are_exact"],
            ServerBug::SnapshotWithoutReleased => &["surface", "equal_state_at_equal_index"],
            ServerBug::ForwardAgain | ServerBug::IgnoreReceipts => {
                &["nothing_invented", "surface", "pipelines_keep_order", "mixed_pipelines_keep_order"]
            }
            ServerBug::ForgetSharedSettings => &["settings_converge"],
            ServerBug::SplitScript => &["collections", "mixed_pipelines_keep_order"],
            ServerBug::PopForSilentNode => &["no_pop_for_a_silent_node"],
            ServerBug::IgnoreLinkDirection => &["sick_nodes_cost_little", "healthy_nodes_reply_correctly"],
            ServerBug::NoProbation | ServerBug::IgnoreLostFiles => &["sick_nodes_do_not_lead"],
            ServerBug::WaitForOldLeader => &["healthy_nodes_reply_correctly"],
            ServerBug::RunStaleInput | ServerBug::IgnoreRevocation => &["late_requests_change_nothing"],
            ServerBug::BlockedGivesUp => &["blocked_commands_outlast_outages"],
            ServerBug::PopTwice => &["collections"],
            ServerBug::DrawForItself | ServerBug::AdoptStaleState => &["equal_state_at_equal_index"],
            ServerBug::VersionAfterExpiry => &["no_transient_errors"],
            ServerBug::KeepTheEnded => &["one_lease_holder"],
            ServerBug::IgnoreFreeSpace => &["space_is_reclaimed"],
            ServerBug::FixedTimeouts => &["requests_make_progress", "leaders_are_stable"],
            ServerBug::NoLogPin => &["followers_catch_up"],
            ServerBug::ReusedRaftId => &["one_identity_per_raft_id"],
            ServerBug::RivalGroup => &["one_history_per_group"],
            ServerBug::EarlyPromotion => &["voters_are_caught_up"],
            ServerBug::AbandonedJoint | ServerBug::SkipShardRepair => &["membership_converges"],
            ServerBug::NoFence => &["stale_copies_are_fenced"],
            ServerBug::UnsyncedManifest => &["damaged_nodes_stop", "block_files_are_intact", "adds_are_kept"],
            ServerBug::DeleteReferencedFile => &["block_files_are_intact"],
            ServerBug::ForgetFiredToken => &["timers_fire_once"],
            ServerBug::SnapshotWithoutTimers => &["timers_fire_once", "equal_state_at_equal_index"],
            ServerBug::LoseDeadLetter => &["jobs_end_once"],
            ServerBug::ExtraAttempt => &["attempts_are_bounded"],
            ServerBug::ConstantBackoff | ServerBug::StaleHeartbeat => &["retries_are_not_early"],
            ServerBug::DropOnFirstAck => &["retention_follows_acks"],
            ServerBug::DeadLetterWithoutWake => &["blocked_readers_wake"],
            ServerBug::DropSkipped => &["skipped_entries_stay"],
            ServerBug::KeepDeletedRetries => &["deleted_retries_leave"],
            ServerBug::NoAlternation => &["new_jobs_get_turns"],
            ServerBug::CancelSkipsDropped => &["records_outlast_reruns"],
            ServerBug::NoAdoption => &["promoted_jobs_run"],
            ServerBug::NoJointRetries => &["joint_retries_are_free"],
            ServerBug::IgnoreTasks | ServerBug::IgnoreOwnAttempts => &["tasks_are_honored"],
            ServerBug::NoRefund => &["rates_are_refunded"],
            ServerBug::SilentBackoff => &["returns_skip_backoff"],
            ServerBug::LoseInvalidation => &["caches_converge"],
            ServerBug::PushOvertakesWrite => &["jobs_follow_their_data"],
            ServerBug::UnconfirmedPoll => &["polls_are_fresh"],
            ServerBug::ForgetSeenTime => &["polls_are_seen"],
            ServerBug::MergeNothing => &["estimates_are_kept"],
            ServerBug::TrimWholeBlocks => &["small_caps_hold"],
            ServerBug::SkipMemberRange => &["member_ranges_span_scores"],
            ServerBug::IgnoreReplace => &["timers_are_replaced"],
            ServerBug::PauseAllDatabases => &["expiry_pauses_per_database"],
            ServerBug::ExtraPerKey | ServerBug::IndexWithoutKeys => &["keys_keep_order"],
            ServerBug::KeysShareLimit => &["ready_jobs_are_delivered"],
            ServerBug::ShortRateWindow | ServerBug::ExtraKeyRate | ServerBug::StepRefillsRate => {
                &["rates_hold"]
            }
            ServerBug::RetriesGoFirst => &["keys_take_turns"],
            ServerBug::IgnorePriority => &["priorities_hold"],
            ServerBug::FilterByPrefix | ServerBug::RollbackNarrows => &["filters_hold"],
            ServerBug::SeriesOverlap => &["series_do_not_overlap"],
            ServerBug::UnlimitedSuspects => &["suspects_are_limited"],
            ServerBug::ShortPause | ServerBug::IgnoreOnDead => &["pauses_hold"],
            ServerBug::SeriesBurst | ServerBug::RepeatOccurrence => &["series_fire_once"],
            ServerBug::StaleReceiptAccepted => &["only_live_receipts_count"],
            ServerBug::GuardAppliedTwice => {
                &["counters_are_exact", "outputs_appear_once", "repeats_are_recognized"]
            }
            ServerBug::HalfAGuardedTransaction => &["guards_are_atomic"],
            ServerBug::EarlyCommit => &["effects_keep_order"],
            ServerBug::ReturnSpendsAttempt => &["returns_spend_no_attempt"],
            ServerBug::AheadTakesAnything => &["buffers_are_safe"],
            ServerBug::DeletedJobIsDone | ServerBug::StoredJobsStayHeld => &["records_end_once"],
            ServerBug::CommitAfterCancel => &["cancellations_are_final"],
            ServerBug::NameOutlivesJob => &["names_follow_their_jobs"],
            ServerBug::ReleaseEarly | ServerBug::ReleaseTwice => &["held_jobs_are_released_once"],
            ServerBug::FullRefusesCommits
            | ServerBug::FullRefusesDeadLetters
            | ServerBug::RecallWithoutKeys
            | ServerBug::KeepSpentKeys
            | ServerBug::FanOutsBlockQueue
            | ServerBug::RepackDropsEntry => &["full_queues_drain"],
            ServerBug::IgnoreFollowerMemory | ServerBug::PlanByCount => &["memory_is_bounded"],
            ServerBug::SealDropsEntry => &["idle_streams_fit", "adds_are_kept", "nothing_skipped"],
            ServerBug::NoQuotas => &["memory_is_bounded", "neighbors_are_spared"],
            ServerBug::PurgeTooMuch => &[
                "nothing_panics",
                "damaged_nodes_stop",
                "adds_are_kept",
                "replicas_converge",
                "heals_in_time",
            ],
        }
    }
}

/// Where and for how long each bug is searched.
#[derive(Clone, Copy)]
pub(crate) enum Search {
    /// With the bug's own scenario.
    Preset {
        seeds_max: u64,
    },
    Swarm {
        cpu_seconds: u32,
    },
}

/// The share of the bugs that the swarm must find.
const SWARM_PERCENT_MIN: usize = 90;

/// Plants each bug and looks for `detections` seeds that catch it.
pub(crate) fn run(only: Option<Bug>, search: Search, detections: u64, jobs: usize) -> ExitCode {
    let (seeds_max, cpu_seconds, percent_min) = match search {
        Search::Preset { seeds_max } => (seeds_max, None, 100),
        Search::Swarm { cpu_seconds } => (u64::MAX, Some(f64::from(cpu_seconds)), SWARM_PERCENT_MIN),
    };
    let is_searched = |bug: &Bug| cpu_seconds.is_none() || bug.scenario() != Scenario::Standby;
    let all = || Bug::value_variants().iter().copied().filter(is_searched).collect();
    let bugs: Vec<Bug> = only.map_or_else(all, |bug| vec![bug]);
    if let Err(error) = bugs.iter().try_for_each(|bug| bug.check_available()) {
        eprintln!("{error}");
        return ExitCode::from(2);
    }
    println!("{:<28}{:<22}{:>6}  caught by", "bug", "scenario", "seeds");
    let (total, mut missed) = (bugs.len(), 0);
    // Where the system does not report CPU time, all jobs are taken to be busy.
    let started = Instant::now();
    let cpu =
        || subprocess::cpu_of_children().unwrap_or_else(|| started.elapsed().as_secs_f64() * jobs as f64);
    for bug in bugs {
        let scenario = if cpu_seconds.is_some() { Scenario::Swarm } else { bug.scenario() };
        let cpu_end = cpu_seconds.map(|seconds| cpu() + seconds);
        let (mut tried, mut caught, mut wrong) = (0, Vec::new(), BTreeSet::new());
        let end = subprocess::all(
            (1..=seeds_max).take_while(|_| cpu_end.is_none_or(|end| cpu() < end)),
            jobs,
            |seed| subprocess::one_seed(scenario, *seed, Some(bug)),
            |_, told| {
                tried += 1;
                let broken: BTreeSet<String> =
                    told.violations.into_iter().map(|seen| seen.invariant).collect();
                caught.extend(broken.iter().find(|name| bug.caught_by().contains(&name.as_str())).cloned());
                wrong.extend(broken);
                (caught.len() as u64) < detections
            },
        );
        if let Err(error) = end {
            eprintln!("cannot run a simulation process: {error}");
            return ExitCode::from(2);
        }
        let enough = caught.len() as u64 >= detections;
        missed += usize::from(!enough);
        let by = match caught.first() {
            Some(invariant) if enough => invariant.clone(),
            Some(_) => format!("ONLY {} OF {detections} TIMES", caught.len()),
            None if wrong.is_empty() => "NOT CAUGHT".to_owned(),
            None => format!("ONLY {}", Vec::from_iter(wrong).join(", ")),
        };
        println!("{:<28}{:<22}{tried:>6}  {by}", bug.name(), scenario.name());
    }
    if total > 1 {
        println!("caught {} of {total} bugs", total - missed);
    }
    if 100 * (total - missed) >= percent_min * total { ExitCode::SUCCESS } else { ExitCode::from(1) }
}
