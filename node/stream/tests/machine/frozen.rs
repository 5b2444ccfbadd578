//! Guards the log format and the outcome of apply, which all format levels share. Level 3 adds `Transfer`, level 4
//! the variants after it, level 5 `RetainBytes` and `DiskUsage`, level 6 `Delivery`, level 7 `CorrectRules`, and
//! level 8 `SwitchRules`, `InheritRules`, `SetSelection`, `Index`, `Xtake`, `Xsettle`, `Replay`, `Jobs`, and a
//! standby's `Stage` and `History`.
//!
//! If this file fails or stops compiling, replicas on different releases would diverge or crash. Do not record the log
//! again: put the new behavior in a new variant, and propose it only at a new level (`weir_cluster::level`).

use bytes::Bytes;
use weir_stream::delivery::{
    Cadence, DeferralStep, DeferredRecord, DeliveryCommand, DeliveryQuery, FlowRecord, FlowTable, JobList,
    JobRelation, JobRow, JointRetry, PolicyOption, RecordCommand, RecordQuery, Repeat, Saving, SettleAction,
};
use weir_stream::receipt::ReplySource;
use weir_stream::transfer::{Change, HistoryStep, Initial, LoadStep, Mode, StandbyStep, Transfer};
use weir_stream::*;

/// Matches exhaustively on every enum that can occur in a log entry.
macro_rules! frozen {
    ($($name:ident: $($variant:ident)+;)+) => {
        $(const _: fn(&$name) = |value| match value {
            $($name::$variant { .. } => {})+
        };)+
    };
}

frozen! {
    Command: Xadd Xdel Xtrim Xsetid Xgroup Xreadgroup Xack Xclaim Xautoclaim Del Set Rename Expire Persist
        ExpireDue Exec SetOwnedSlots Configure Flush TouchConsumer Xcfgset Xidmprecord WithRefs Xdelex
        Xackdel Xnack XreadgroupWithin ExecWatched Copy EditString SetMany Restore EditHash EditSet
        EditSortedSet EditList Sort SetManyIf Script Retain Transfer EditBits ExpireRecords InDatabase
        Checked Move CopyTo SwapDatabases FlushAll WithSettings Receipts RetainBytes Delivery EditHyperLogLog
        Xtake Xsettle Repack XtakeWithin XsettleNoting Seal XtakeWithRetries;
    RecordCommand: Submit Cancel Configure Shrink Save Release Promote;
    Saving: Offload DropDetails Forget;
    JobRelation: Unique Debounce After;
    RecordQuery: Jobs Summary List Named;
    JobList: Scheduled Blocked Ended;
    SettleAction: Done Fail Fatal Silent Renew Unstarted FailWith SilentWith UnstartedWith;
    JobRow: Header Lease Error Payload LastTake Settled Expiry Quota Losses WidenOnly Suspect Follows Joint
        JointSuccesses Attempts Aside;
    JointRetry: Limited Running Expired Postponed Fixed;
    PolicyOption: Reset AckWait Backoff MaxDeliver DeadLetter MaxPending ConsumerTtl KeyField PerKey PauseOnDead Rate
        KeyRate PriorityField PriorityRatio Filter JitterPercent WidenOnly Narrow;
    HyperLogLogEdit: Add Merge CacheCount;
    DeliveryCommand: SetPolicy Schedule Cancel RetainUnacked Sweep DeadLetter CorrectRules Reschedule Seen
        SetLimits Pause Resume Admit ScheduleSeries SweepSeries ClockStepped SwitchRules SetSelection Index Replay
        SetOptions SetQuota Deferral Records;
    DeferralStep: Evict Recall Rewind HashUsage Skip Expedite;
    DeferredRecord: Ids Bookmarks UnplacedFrom;
    Rules: Original Corrected Level8 Level9 Level10;
    DeliveryQuery: Policy Timers TimerCount Skipped Flow Keys Series BlockedKeys OneKey Entry SeriesByToken Records;
    Repeat: Every Cron Tracked;
    Cadence: Every Cron;
    FlowRecord: State Keys Rows RemoveKeys Remove Scheduler Lanes Deferred;
    FlowTable: Queued Started GroupUsage KeyUsage RankedQueued RankedStarted Grace HashedUsage;
    ReplySource: Command FirstPart Script Incomplete;
    BitEdit: Set Fields Combine;
    BitQuery: Get Count Position Fields;
    FieldAction: Get Set Increment;
    Overflow: Wrap Saturate Fail;
    BitOperation: And Or Xor Not Diff Diff1 AndOr One;
    Condition: Version State Fingerprint;
    StringEdit: Append SetRange Increment GetDelete GetExpire DeleteIf IncrementFloat IncrementWithin;
    Increment: Int Float;
    KeepUntil: Forever Deadline;
    Refs: Keep Delete Acked;
    NackMode: Silent Fail Fatal;
    Op: Command Query Answer;
    ReadyAnswer: Simple Bulk Error;
    AddId: Auto AutoSeq Given Once;
    TrimTo: MaxLen MinId;
    GroupChange: Create SetId Destroy CreateConsumer DelConsumer;
    GroupStart: Last Id;
    GroupReadId: New After;
    ClaimTime: Now Idle At;
    SetCondition: Always IfAbsent IfPresent IfEqual IfNotEqual IfDigest IfNotDigest;
    ExpireWhen: In At;
    ExpireCondition: Always IfNone IfSome IfLater IfSooner IfSomeAndSooner;
    Query: Xlen Xrange Xread Xpending XinfoStream XinfoGroups XinfoConsumers Get Exists Type Ttl Dump
        CountKeysInSlot GetKeysInSlot KeyCount XreadWithin Versions GetMany Strlen GetRange Encoding
        RefCount MemoryUsage Scan HaveGroup Digest Hash Sets SortedSets List Sort Lcs Draw OwnedSlots WithSlots
        Bits InDatabase Keys ScanPage RandomKey DiskUsage Delivery Cardinality;
    CommonPart: Text Length Places;
    ReadId: After Last LastEntry;
    HashEdit: Set SetNew Remove Increment IncrementFloat GetRemove GetExpire SetExpire Expire Persist
        Replace;
    FieldCondition: Always IfAbsent IfPresent;
    HashQuery: Get GetMany All Fields Values Count Has Strlen Draw Scan Ends;
    End: Left Right;
    ListEdit: Push Pop PopAny Move MoveMany Set Insert Remove Trim;
    ListQuery: Range Length Index Position;
    Combine: Intersect Unite Subtract;
    SetEdit: Add Remove Pop Move Store Take;
    SetQuery: Members Count Has HasEach Draw Combined CombinedCount Scan;
    SortedSetEdit: Add Increment Remove RemoveSpan Pop PopFirst StoreRange StoreCombined;
    ScoreEnd: Min Max;
    Span: Ranks Scores Members;
    MemberBound: First Included Excluded Last;
    SetOperation: Union Intersection Difference;
    Aggregate: Sum Min Max Count;
    SortedSetQuery: Score Scores Length Rank Count Range Combined IntersectionLength Draw Scan;
    Transfer: Found Offer Stage Freeze Activate Abort Thaw Close Load EndLoad Flush FlushAll Standby
        InheritRules;
    StandbyStep: SetRole Inherit Open Apply Stage History;
    HistoryStep: BeginEpoch EndEpoch Checked StartClock Inherit;
    Mode: Writable Following Fenced;
    LoadStep: Open Stage Merge Run Follow OpenFor;
    Change: Create Header Delete Fields Members Scores Remove Elements ListRun RemoveListRuns Block
        RemoveBlocks Stream Deduplication Remember Forget Group RemoveGroup Consumers RemoveConsumers Pending
        RemovePending Database RetainBytes Policy Timers RemoveTimers RetainUnacked Ledger Finished Skipped
        TimedOut Flow Series Pages ExtendBlock KeepBlocks Jobs Records DetailBlock RemoveDetailBlocks;
    Initial: String Stream Hash Set SortedSet List;
}

/// `../data/record.py` recorded the batches and the hashes from the binary of release 0.1.0.
#[test]
fn the_log_of_level_1_replays_to_the_states_that_the_release_had() {
    assert_replays(include_bytes!("../data/level-1.replay"), 100);
}

/// `../data/record_keys.py` recorded the batches and the hashes from the binary of release 0.1.2.
#[test]
fn a_log_of_level_7_with_ordering_keys_replays_to_the_states_that_the_release_had() {
    assert_replays(include_bytes!("../data/level-7-keys.replay"), 80);
}

fn assert_replays(recording: &[u8], steps_min: usize) {
    let steps: Vec<(Vec<Bytes>, u64)> = postcard::from_bytes(recording).expect("a recording");
    assert!(steps.len() > steps_min);
    for as_leader in [false, true] {
        let mut machine = Machine::new();
        for (step, (entries, hash)) in steps.iter().enumerate() {
            let batches: Vec<Batch> =
                entries.iter().map(|entry| Batch::decode(entry).expect("a batch")).collect();
            for (batch, entry) in batches.iter().zip(entries) {
                assert!(batch.encode() == *entry, "the encoding of {batch:?} has changed");
                for command in &batch.commands {
                    machine.apply(batch.stamp, command, as_leader);
                }
            }
            assert_eq!(machine.state_hash(), *hash, "step {step} has another outcome: {batches:?}");
        }
    }
}
