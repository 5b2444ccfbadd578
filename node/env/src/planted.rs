//! Deliberate bugs that the simulator and the chaos tests switch on to prove that their checks detect them.
//!
//! This is the only list of the server's bugs. The simulator matches on it exhaustively, so it does not compile until
//! a new bug has a scenario. Without debug assertions the bugs are compiled out and [`planted`] is always `false`.

use std::sync::atomic::{AtomicU8, Ordering};

/// Defines [`Bug`] with its names and descriptions from one list.
macro_rules! bugs {
    ($($variant:ident $(= $number:literal)?, $name:literal, $description:literal;)+) => {
        /// A bug that can be planted in the server.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[repr(u8)]
        pub enum Bug {
            $(#[doc = $description] $variant $(= $number)?,)+
        }

        impl Bug {
            /// Every bug with its name.
            pub const ALL: [(&'static str, Bug); [$($name),+].len()] = [$(($name, Bug::$variant)),+];

            /// The name used on command lines, in plan files and in `WEIR_TEST_BUG`.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            /// A one-line description for help texts.
            pub const fn description(self) -> &'static str {
                match self {
                    $(Self::$variant => $description,)+
                }
            }
        }
    };
}

// Numbers start at 1, because 0 means that no bug is planted.
bugs! {
    ReplyBeforeCommit = 1, "reply-before-commit", "A write is acknowledged before a majority has it";
    ClockInApply, "clock-in-apply", "The state machine reads the local clock";
    UnorderedApply, "unordered-apply", "Each replica applies a batch in a different order";
    WaitCountsSelf, "wait-counts-self", "WAIT counts the replying node";
    WaitCountsUnsynced, "wait-counts-unsynced", "WAIT counts replicas that have not synced the write";
    NoReadIndex, "no-read-index", "The leader serves reads without confirming its quorum";
    SnapshotWithoutPending, "snapshot-without-pending", "Snapshots omit pending entry lists";
    SnapshotWithoutDedup, "snapshot-without-dedup", "Snapshots omit the deduplication state of streams";
    VoteInMemory, "vote-in-memory", "Votes are not persisted";
    TornTail, "torn-tail", "Recovery accepts a torn WAL batch";
    ServeTheGone, "serve-the-gone", "A blocked read consumes entries after its client disconnects";
    LeaderRestore, "leader-restore", "A restarted leader resumes its old term";
    ForgetNoack, "forget-noack", "A blocked read ignores NOACK";
    PurgeTooMuch, "purge-too-much", "The log is purged beyond the snapshot";
    DoneThoughOverwritten, "done-though-overwritten", "A deposed leader acknowledges an overwritten entry";
    NoSync, "fsync", "Syncs succeed without persisting anything";
    QueueWithoutBound, "queue-without-bound", "A shard's queue ignores its limit";
    DeadlineStartsAgain, "deadline-starts-again", "A spurious wake-up restarts a blocked read's timeout";
    HalfExec, "half-exec", "Followers skip the last command of a transaction";
    ExpiryByClock, "expiry-by-clock", "Reads expire keys by the local clock";
    ForgetAGroup, "forget-a-group", "DELREF updates only the first consumer group";
    SnapshotWithoutReleased, "snapshot-without-released", "Snapshots omit entries released by XNACK";
    ForwardAgain, "forward-again", "A forwarded command is sent again when its reply is lost";
    IgnoreReceipts, "ignore-receipts", "A node overlooks its forwarded writes in the log, and repeats them after a failover";
    SplitScript, "split-script", "A script's writes are split over two log entries";
    DrawForItself, "draw-for-itself", "Followers choose their own members for SPOP";
    PopTwice, "pop-twice", "A blocked pop runs twice when it wakes";
    KeepTheEnded, "keep-the-ended", "A former holder can renew a lease that it has lost";
    IgnoreFreeSpace, "ignore-free-space", "Snapshot thresholds and WAL segment sizes ignore the volume size";
    FixedTimeouts, "fixed-timeouts", "Election and RPC timeouts ignore latency and never back off";
    NoLogPin, "no-log-pin", "The log is purged while a follower still needs it";
    ReusedRaftId, "reused-raft-id", "A replacement node keeps the Raft ID of the node whose data it lacks";
    RivalGroup, "rival-group", "A new, empty replica initializes its Raft group again";
    EarlyPromotion, "early-promotion", "A learner becomes a voter before it has caught up";
    AbandonedJoint, "abandoned-joint", "A new leader does not finish a joint configuration";
    NoFence, "no-fence", "A node keeps voting after it learns that its directory was rolled back";
    TwoOwners, "two-owners", "The destination activates slots that the source has not frozen";
    ThawOnTimeout, "thaw-on-timeout", "The source thaws its slots when the destination does not reply";
    KeepExpiredRecords, "keep-expired-records", "An idle stream keeps its expired deduplication records";
    IgnoreUnnamedKeys, "ignore-unnamed-keys", "A script counts although keys were added after its KEYS";
    ForgetDatabase, "forget-database", "Followers apply a write to database 0";
    RepeatLoadStep, "repeat-load-step", "A step of a restore that is sent again runs twice";
    ForgetSharedSettings, "forget-shared-settings", "A restarted node ignores the settings in the cluster map";
    IgnoreProposals, "ignore-proposals", "A pipelined command runs on a state without the writes ahead of it";
    UnsyncedManifest, "unsynced-manifest", "The log is purged before the checkpoint's manifest is synced";
    DeleteReferencedFile, "delete-referenced-file", "A block file is deleted while the stored checkpoint refers to it";
    LoseDeadLetter, "lose-dead-letter", "An exhausted entry is acknowledged without its dead letter";
    ExtraAttempt, "extra-attempt", "An entry is delivered once more than MAXDELIVER allows";
    ConstantBackoff, "constant-backoff", "Every retry waits only for the first BACKOFF step";
    ForgetFiredToken, "forget-fired-token", "A repeated XSCHEDULE ADD schedules a timer that has already fired";
    SnapshotWithoutTimers, "snapshot-without-timers", "Snapshots omit waiting timers";
    DropOnFirstAck, "drop-on-first-ack", "RETAIN-UNACKED drops an entry that another group still needs";
    StaleHeartbeat, "stale-heartbeat", "XCLAIM JUSTID does not restart ACKWAIT";
    DeadLetterWithoutWake, "dead-letter-without-wake", "A dead letter does not wake the readers that MAXPENDING blocks";
    DropSkipped, "drop-skipped", "RETAIN-UNACKED drops the entries that a group skips";
    KeepDeletedRetries, "keep-deleted-retries", "A retry whose entry was deleted still counts towards MAXPENDING";
    SilentBackoff, "silent-backoff", "XNACK SILENT waits for BACKOFF";
    IgnoreReplace, "ignore-replace", "XSCHEDULE ADD REPLACE leaves a known token unchanged";
    PauseAllDatabases, "pause-all-databases", "An import that follows one database pauses expiry in all of them";
    WaitIgnoresNewLeader, "wait-ignores-new-leader", "WAIT counts no replica of a shard that another node leads";
    LoseInvalidation, "lose-invalidation", "Clients that cache a key are not told when it expires";
    MergeNothing, "merge-nothing", "PFMERGE ignores its sources";
    TrimWholeBlocks, "trim-whole-blocks", "A small MAXLEN ~ removes only whole blocks";
    ForgetSeenTime, "forget-seen-time", "The time of an empty poll never reaches the log";
    UnconfirmedPoll, "unconfirmed-poll", "A leader replies to an empty poll without confirming its leadership";
    ExtraPerKey, "extra-per-key", "A key starts one entry more than PERKEY allows";
    IndexWithoutKeys, "index-without-keys", "The entries of an existing backlog are indexed without their keys";
    KeysShareLimit, "keys-share-limit", "A few blocked keys hold back all others";
    ShortRateWindow, "short-rate-window", "RATE forgets a delivery after half of its window";
    ExtraKeyRate, "extra-key-rate", "A key gets one delivery more than KEYRATE allows";
    StepRefillsRate, "step-refills-rate", "A forward step of the clocks counts towards the windows of rates";
    ShortPause, "short-pause", "XGROUP PAUSE FOR ends after half of its time";
    IgnoreOnDead, "ignore-ondead", "A dead letter releases its key despite ONDEAD PAUSE";
    SeriesBurst, "series-burst", "After downtime, EVERY appends an entry for each missed occurrence";
    RepeatOccurrence, "repeat-occurrence", "Each occurrence of a CRON series fires twice";
    TwoPrimaries, "two-primaries", "A standby takes over before its primary has stopped taking writes";
    HalfTransaction, "half-transaction", "A standby shows each changed key as soon as it arrives";
    PublishBySection, "publish-by-section", "A standby shows each slot or database before the rest of its round has arrived";
    TrustVersions, "trust-versions", "After SWAPDB, a new feed takes keys with equal versions for equal";
    FollowRollback, "follow-rollback", "A standby follows a primary that has lost writes";
    LagWithoutCatalog, "lag-without-catalog", "A standby reports a moment before it has the users and functions of that moment";
    OwnClockAfterPromotion, "own-clock-after-promotion", "A promoted standby goes by its own clocks at once";
    StandbyShowsExpired, "standby-shows-expired", "A standby's reads go by the primary's time at the last round";
    LateAckConfirmsLeader, "late-ack-confirms-leader", "A delayed acknowledgement counts as a fresh proof of leadership";
    SkipMemberRange, "skip-member-range", "ZREMRANGEBYLEX finds no member, as below level 8 in a set with different scores";
    RetriesGoFirst, "retries-go-first", "A due retry is delivered before the entries of all other keys";
    IgnorePriority, "ignore-priority", "A group delivers its entries without regard to their priorities";
    FilterByPrefix, "filter-by-prefix", "FILTER takes an exact value for a prefix";
    StaleReceiptAccepted, "stale-receipt-accepted", "A guarded transaction commits although its receipt is stale";
    GuardAppliedTwice, "guard-applied-twice", "A guarded transaction that has committed runs again when it is repeated";
    HalfAGuardedTransaction, "half-a-guarded-transaction", "A guarded transaction that fails keeps its first write";
    AdoptStaleState, "adopt-stale-state", "The leader adopts the state after a script that ran without the writes ahead of it";
    FullRefusesCommits, "full-refuses-commits", "A full node refuses guarded commits like any other write";
    FullRefusesDeadLetters, "full-refuses-dead-letters", "A full node leaves exhausted entries pending";
    NoQuotas, "no-quotas", "The leader logs no quotas, so the bookkeeping of groups grows without a bound";
    RecallWithoutKeys, "recall-without-keys", "Deferred entries return to the index without their ordering keys";
    KeepSpentKeys, "keep-spent-keys", "Keys stay in the index for the whole window of KEYRATE, however short memory is";
    RepackDropsEntry, "repack-drops-entry", "Repacking loses the first live entry of a stream";
    VersionAfterExpiry, "version-after-expiry", "A script records the version that a key has after its fields or entries expired";
    PushOvertakesWrite, "push-overtakes-write", "On the plain port, a push does not wait for earlier writes to other shards";
    PopForSilentNode, "pop-for-silent-node", "A leader serves the blocked clients of a node that has gone silent";
    RollbackNarrows, "rollback-narrows", "The FILTER of an older program narrows a group despite WIDENONLY";
    UnlimitedSuspects, "unlimited-suspects", "XTAKE delivers suspects like any other retry";
    SeriesOverlap, "series-overlap", "A series loses NOOVERLAP, and fires while its entry is unfinished";
    NoAlternation, "no-alternation", "XTAKE in a script ignores RETRIES ALTERNATE";
    NoJointRetries, "no-joint-retries", "Scripts ignore TOGETHER, so each joint failure spends an attempt";
    IgnoreTasks, "ignore-tasks", "XTAKE in a script ignores TASKS, and gets the jobs that are set aside";
    IgnoreOwnAttempts, "ignore-own-attempts", "XSETTLE in a script ignores ATTEMPTS";
    FanOutsBlockQueue, "fan-outs-block-queue", "No job passes the fan-outs that wait for memory";
    NoRefund, "no-refund", "XSETTLE UNSTARTED in a script uses up the rate, as SILENT does";
    DeletedJobIsDone, "deleted-job-is-done", "A pending job whose entry is deleted is recorded as done";
    CommitAfterCancel, "commit-after-cancel", "The guard of a cancelled job lets its transaction commit";
    NameOutlivesJob, "name-outlives-job", "The unique name of an ended job stays taken, and points to the next record";
    ReleaseEarly, "release-early", "A dependent job waits only for its first input";
    ReleaseTwice, "release-twice", "The repeated submission of a dependent job appends another entry";
    StoredJobsStayHeld, "stored-jobs-stay-held", "The leader never releases a held job whose fields have left its record";
    CancelSkipsDropped, "cancel-skips-dropped", "XCANCEL leaves the entry of a job that its group has skipped";
    NoAdoption, "no-adoption", "A job of the missing default group does not pass to the group that takes it";
    EarlyCommit, "early-commit", "A job of a run commits although its predecessor is still pending";
    ReturnSpendsAttempt, "return-spends-attempt", "A job that is returned with UNSTARTED has used an attempt";
    AheadTakesAnything, "ahead-takes-anything", "XTAKE AHEAD also takes suspects and last attempts";
    IgnoreLinkDirection, "ignore-link-direction", "A node counts as fit to lead if calls work in one direction";
    NoProbation, "no-probation", "Leadership returns to a node at once, however often it has failed";
    RunStaleInput, "run-stale-input", "After a stall, a node runs the input of connections that have closed";
    IgnoreRevocation, "ignore-revocation", "A leader accepts the writes of a session that has ended";
    WaitForOldLeader, "wait-for-old-leader", "A forwarded call waits for its leader although another was elected";
    BlockedGivesUp, "blocked-gives-up", "A blocked command on the plain port waits for a leader no longer than any other";
    IgnoreLostFiles, "ignore-lost-files", "A node whose files were removed still counts as a copy";
    IgnoreFollowerMemory, "ignore-follower-memory", "A leader accepts data for which a follower has no memory";
    PlanByCount, "plan-by-count", "Plans count replicas, and ignore their sizes and the nodes' room";
    SealDropsEntry, "seal-drops-entry", "Sealing an idle stream loses its first entry";
    SkipShardRepair, "skip-shard-repair", "Automatic repair leaves the replicas of shards on a dead node";
}

static PLANTED: AtomicU8 = AtomicU8::new(0);

/// Plants `bug` in this process, or takes it out. `false` where bugs are compiled out.
pub fn plant(bug: Option<Bug>) -> bool {
    PLANTED.store(bug.map_or(0, |bug| bug as u8), Ordering::Relaxed);
    cfg!(debug_assertions)
}

/// Whether `bug` is planted.
#[inline]
pub fn planted(bug: Bug) -> bool {
    cfg!(debug_assertions) && PLANTED.load(Ordering::Relaxed) == bug as u8
}
