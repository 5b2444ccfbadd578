//! The sets of rules by which a shard applies its log, and the corrections that each one brings. See ADR 0041.
//!
//! To correct the outcome of a command, add a [`Rule`], give it the rules of the unreleased format level in
//! [`Rule::since`], and branch on [`Rules::has`]. Keep the old branch, because older log entries replay through it.

use super::Format;
use serde::{Deserialize, Serialize};

/// The rules by which a shard applies its log. They are replicated state, so every entry replays as it first ran.
///
/// Each set includes the corrections of those before it. The order of variants is permanent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Rules {
    /// Format levels 1 to 6.
    #[default]
    Original,
    /// Format level 7, which corrects queues and loads.
    Corrected,
    /// Format level 8, which corrects ranges by member, and adds the fair scheduler and the history of a standby pair.
    Level8,
    /// Format level 9, which bounds the bookkeeping of queues.
    Level9,
    /// Format level 10, which corrects further rules of jobs.
    Level10,
}

/// One change to the behavior of a shard. [`Rule::since`] gives the format level that introduced it.
///
/// Rules are never stored or sent, so their order does not matter.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Rule {
    // Format level 7.
    /// A queue has a ledger that records which entries its groups have finished and which they have only skipped, and
    /// RETAIN-UNACKED drops only the finished ones. Before, it dropped every entry that no group needed, including
    /// those that a cursor had jumped over.
    QueueLedger,
    /// A trim or XDEL also updates the stream's queue state: it drops the released pending entries of the removed
    /// entries, applies RETAIN-UNACKED and wakes readers. Before, it only removed the entries.
    SettleAfterRemoval,
    /// A new policy drops the released pending entries whose stream entries are gone, and every policy change updates
    /// the stream's queue state. Before, XGROUP POLICY did neither.
    SettleAfterPolicyChange,
    /// XACK counts an ID as finished only if it was pending. Before, RETAIN-UNACKED examined every ID that XACK
    /// named.
    AckFinishesOnlyPending,
    /// An entry that XACKDEL acknowledges but keeps for another group counts as finished. Before, XACKDEL reported no
    /// acknowledgements to RETAIN-UNACKED.
    AckDelFinishesKept,
    /// XINFO POLICY has the field `skipped`. Before, the reply lacked it.
    PolicyReportsSkipped,
    /// The retry of a timed-out delivery goes to another consumer first. Before, the consumer that timed out could
    /// get it again at once.
    RetryPrefersOtherConsumer,
    /// After XNACK SILENT, an entry is due at once. Before, it waited for the policy's BACKOFF.
    SilentNackSkipsBackoff,
    /// XSCHEDULE CANCEL also frees the token of a timer that has fired. Before, the token stayed in use, so an ADD
    /// after the CANCEL was ignored.
    CancelFreesFiredToken,
    /// A `MAXLEN ~` trim that would leave more than twice the requested length becomes exact. Before, it removed only
    /// whole blocks.
    SmallApproximateTrimIsExact,
    /// A deduplication record that is dated in the future, as after a restore from a faster clock, is moved back to
    /// the shard's time. Before, it expired late, and its producer's new records were lost until then.
    ClampDeduplicationTimes,
    /// Expiry does not count as a client's change to a stream that a running restore has loaded, so the stream's
    /// timers keep waiting for the restore. Before, expiring entries or deduplication records ended that wait.
    ExpiryKeepsRestoreHold,
    /// A group read that finds nothing needs no log entry. In return, an idle consumer is removed a sixteenth later
    /// than its CONSUMERTTL. Before, every group read was logged.
    UnloggedEmptyPolls,
    /// Ordering keys, rates, pauses and recurring timers are available. Before, their commands fail with `TRYAGAIN`.
    FlowControl,
    /// The leader logs steps of the cluster clock, so that rates do not count them as elapsed time. Before, it logged
    /// no steps.
    RatesSkipClockSteps,
    /// While the leader is out of memory or disk space, its sweeps fire no recurring timers. Before, sweeps did not
    /// depend on either.
    FullNodeHoldsSeries,

    // Format level 8.
    /// A range of a sorted set by member finds its bounds among all members. Before, it searched only those with the
    /// lowest score.
    MemberRangesSpanScores,
    /// The shards of a pair keep a history of their rounds, SWAPDB uses up a key version, and snapshots store
    /// only the staged keys that have changed. Before, there was no history, and snapshots stored all staged
    /// keys.
    StandbyHistory,
    /// Ordering keys and their retries take turns, and priorities and filters are available. Each group is converted
    /// once. Before, groups followed the rules in `stream/queue/flow/level7.rs`.
    FairScheduler,
    /// The pause of an ordering key can be replaced while the group is at its limit of paused keys. Before, that was
    /// refused.
    ReplacePauseAtLimit,
    /// While the leader is out of memory or disk space, the entries of timers that fire are left for it to index.
    /// Before, apply admitted them in every indexed group.
    FullNodeDefersIndexing,
    /// Receipts, JITTER and replays to one group are available, and `dead-error` is one of the fields that the server
    /// adds to a dead letter. Before, their commands fail with `TRYAGAIN`.
    JobReceipts,

    // Format level 9.
    /// The leader may give each group a quota for its bookkeeping. Before, it logged none.
    Quotas,
    /// A lane with entries in flight keeps its share of turns. Before, every idle lane went first.
    BusyLanesKeepTurns,
    /// The backlog of an ordering key can stay outside the index. Before, a blocked key could fill the index.
    DeferredKeys,
    /// Under RETAIN-UNACKED, RETAIN-BYTES and RETAIN-MAXLEN count only live entries. Before, they counted finished ones too.
    RetentionCountsLiveBytes,
    /// The leader repacks the sparse blocks of streams with groups. Before, one entry kept its whole block.
    RepackSparseBlocks,
    /// NOOVERLAP is available in XSCHEDULE ADD. Before, it fails with `TRYAGAIN`.
    SeriesSkipOverlaps,
    /// A trim with ACKED continues past the entries that groups hold. Before, it stopped at the first queued one.
    AckedTrimPassesHeld,
    /// WIDENONLY and NARROW are available in XGROUP POLICY. Before, they fail with `TRYAGAIN`, like any option of a newer format.
    WidenOnlyFilters,
    /// A finished entry never counts as skipped. Before, it could in a stream with filters.
    ExactSkipped,
    /// A script's conditions are checked before its keys expire, and those expire as of the time at which it ran. Before,
    /// they expired first, which gave a partly expired hash or stream a version that the script could not know.
    ScriptsCheckBeforeExpiry,
    /// A group counts the jobs that were deleted before it finished them.
    CountsLostJobs,
    /// XTAKE has SUSPECTS, a suspect stays one through SILENT, and a job that dies of an expired lease gets a `dead-error`
    /// that says so. Before, SILENT counted as a reported failure, and the letter had only an earlier attempt's text.
    Suspects,
    /// UNSTARTED is available in XSETTLE. Before, it fails with `TRYAGAIN`.
    RefundsRates,
    /// A load can name the streams that it writes, and only those wait for it. Before, it stopped all dead letters.
    LoadsNameStreams,
    /// Job records are available. Before, their commands fail with `TRYAGAIN`.
    JobRecords,
    /// XTAKE has AHEAD and RUN, and DONE settles its receipts as one batch even if they are not in ID order.
    Runs,

    // Format level 10.
    /// A job that has failed with FATAL in a group without a policy is reported as `exhausted`. Before, it was `retrying`.
    FatalExhaustsWithoutPolicy,
    /// A read with NOACK that passes a running job again also ends its run. Before, it only made the job's receipt stale,
    /// and the followers could not commit.
    NoackEndsRun,
    /// XTAKE has RETRIES ALTERNATE, TOGETHER and TASKS, and XSETTLE has TOGETHER, ATTEMPTS and TASK. Before, they fail with `TRYAGAIN`.
    RetryOptions,
    /// The places of parked retries are in the order in which they became due, after the jobs that were returned unstarted.
    /// Before, that order was not kept, because no read used it.
    ParkedInOrder,
    /// Under a quota, AHEAD and RUN may use half of its room. Before, they had no effect.
    QuotaAllowsRuns,
    /// A submission with UNIQUE waits behind a running job that has expired. Before, it merged into that job.
    UniqueSkipsExpired,
    /// The large notes, errors and held fields of job records move to a store that can leave memory. Before, they stayed
    /// in their records.
    DetailsOnDisk,
    /// A dead job pins its inputs, the entry of a dropped job can still be cancelled, and that of either can expire. Before,
    /// those inputs could shrink, and a rewind of the group could run the job regardless.
    RecordsOutlastReruns,
    /// The leader may let the newest jobs pass the fan-outs that wait for memory. Before, such a queue could stall.
    ExpeditedJobs,
    /// The leader may have the window of KEYRATE stored by hashes. Before, each key in it stayed in the index.
    HashedUsage,
    /// A job that was submitted for the default group, which the queue lacks, passes to the group that takes it. Before,
    /// it ran without a record, and ended as `dropped`.
    GroupsAdoptJobs,
}

impl Rule {
    /// The oldest set of rules that includes this rule.
    #[inline]
    pub const fn since(self) -> Rules {
        match self {
            Rule::QueueLedger
            | Rule::SettleAfterRemoval
            | Rule::SettleAfterPolicyChange
            | Rule::AckFinishesOnlyPending
            | Rule::AckDelFinishesKept
            | Rule::PolicyReportsSkipped
            | Rule::RetryPrefersOtherConsumer
            | Rule::SilentNackSkipsBackoff
            | Rule::CancelFreesFiredToken
            | Rule::SmallApproximateTrimIsExact
            | Rule::ClampDeduplicationTimes
            | Rule::ExpiryKeepsRestoreHold
            | Rule::UnloggedEmptyPolls
            | Rule::FlowControl
            | Rule::RatesSkipClockSteps
            | Rule::FullNodeHoldsSeries => Rules::Corrected,
            Rule::MemberRangesSpanScores
            | Rule::StandbyHistory
            | Rule::FairScheduler
            | Rule::FullNodeDefersIndexing
            | Rule::JobReceipts
            | Rule::ReplacePauseAtLimit => Rules::Level8,
            Rule::Quotas
            | Rule::BusyLanesKeepTurns
            | Rule::DeferredKeys
            | Rule::RetentionCountsLiveBytes
            | Rule::RepackSparseBlocks
            | Rule::SeriesSkipOverlaps
            | Rule::AckedTrimPassesHeld
            | Rule::WidenOnlyFilters
            | Rule::ExactSkipped
            | Rule::Suspects
            | Rule::RefundsRates
            | Rule::ScriptsCheckBeforeExpiry
            | Rule::LoadsNameStreams
            | Rule::JobRecords
            | Rule::Runs
            | Rule::CountsLostJobs => Rules::Level9,
            Rule::FatalExhaustsWithoutPolicy
            | Rule::NoackEndsRun
            | Rule::RetryOptions
            | Rule::ParkedInOrder
            | Rule::QuotaAllowsRuns
            | Rule::DetailsOnDisk
            | Rule::RecordsOutlastReruns
            | Rule::ExpeditedJobs
            | Rule::HashedUsage
            | Rule::GroupsAdoptJobs
            | Rule::UniqueSkipsExpired => Rules::Level10,
        }
    }
}

impl Rules {
    /// The rules of the newest format level.
    pub const NEWEST: Rules = Rules::Level10;

    /// The rules of a cluster at format level `level`.
    pub const fn at_level(level: u32) -> Rules {
        match level {
            ..=6 => Rules::Original,
            7 => Rules::Corrected,
            8 => Rules::Level8,
            9 => Rules::Level9,
            10.. => Rules::Level10,
        }
    }

    /// Whether all rules of format level 7 apply. New code names the rule that it depends on, with [`Rules::has`].
    pub fn is_corrected(self) -> bool {
        self >= Rules::Corrected
    }

    /// Whether `rule` applies.
    #[inline]
    pub fn has(self, rule: Rule) -> bool {
        self >= rule.since()
    }

    /// The format of a log entry that names these rules. Such entries exist from level 8 on.
    pub(crate) fn format(self) -> Format {
        match self {
            Rules::Original | Rules::Corrected | Rules::Level8 => Format::Level8,
            Rules::Level9 => Format::Level9,
            Rules::Level10 => Format::Level10,
        }
    }
}
