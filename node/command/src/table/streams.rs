//! The stream commands in the command table.
//!
//! Each row gives a command's name, arity, flags, key positions, use of its keys and parser. Its `doc` part is what
//! COMMAND DOCS returns.

use super::KeyUse::{Delete, Insert, Read, Update};
use super::*;
use crate::facts::REDIS_VERSION;
use crate::parse::{
    flow, groups, idempotence, info, jobs, pending, policy, ranges, reads, records, refs, timers, trims, xadd,
};

const STREAM: &str = "stream";

pub(super) const ROWS: &[Row] = &[
    row("xadd", -5, WRITE | DENYOOM | FAST, ONE, Insert, xadd::xadd).doc(
        STREAM,
        "5.0.0",
        "O(1) to append; O(N) more when it trims N entries",
        "Appends an entry to a stream; creates the stream if it is missing.",
        "key [NOMKSTREAM] [KEEPREF|DELREF|ACKED] [IDMPAUTO producer-id | IDMP producer-id idempotent-id] \
         [MAXLEN|MINID [=|~] threshold [LIMIT count]] *|id field value [field value ...]",
    ),
    row("xdel", -3, WRITE | FAST, ONE, Delete, ranges::xdel).doc(
        STREAM,
        "5.0.0",
        "O(1) for each ID",
        "Removes stream entries by ID and returns how many were removed.",
        "key id [id ...]",
    ),
    row("xdelex", -5, WRITE | FAST, ONE, Delete, refs::xdelex).doc(
        STREAM,
        "8.2.0",
        "O(1) for each ID; with DELREF and ACKED O(G) for each ID, G being the groups",
        "Removes stream entries by ID, with a choice of how to treat those that groups have not acknowledged.",
        "key [KEEPREF|DELREF|ACKED] IDS numids id [id ...]",
    ),
    row("xtrim", -4, WRITE, ONE, Delete, trims::xtrim).doc(
        STREAM,
        "5.0.0",
        "O(N), N being the entries removed",
        "Removes the oldest entries of a stream, down to a maximum length or a minimum ID.",
        "key MAXLEN|MINID [=|~] threshold [LIMIT count] [KEEPREF|DELREF|ACKED]",
    ),
    row("xsetid", -3, WRITE | DENYOOM | FAST, ONE, Update, trims::xsetid).doc(
        STREAM,
        "5.0.0",
        "O(1)",
        "Sets the last ID of a stream, and optionally its counters.",
        "key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]",
    ),
    row("xcfgset", -2, WRITE | FAST, ONE, Update, idempotence::xcfgset).doc(
        STREAM,
        "8.6.0",
        "O(1); O(N) if it discards N idempotent IDs",
        "Sets the deduplication window and the retention limits of a stream and its job records.",
        "key [IDMP-DURATION seconds] [IDMP-MAXSIZE maxsize] [RETAIN-MAXLEN entries] [RETAIN-DURATION seconds] \
         [RETAIN-BYTES bytes] [RETAIN-UNACKED yes|no] [JOBS-DURATION seconds] [JOBS-BYTES bytes]",
    ),
    row("xidmprecord", 5, WRITE | DENYOOM | FAST, ONE, Update, idempotence::xidmprecord).doc(
        STREAM,
        "8.6.2",
        "O(1)",
        "Records a producer's idempotent ID for an existing entry, so that a repeated XADD is deduplicated.",
        "key producer-id idempotent-id id",
    ),
    row("xlen", 2, READONLY | FAST, ONE, Read, ranges::xlen).doc(
        STREAM,
        "5.0.0",
        "O(1)",
        "Counts the entries of a stream.",
        "key",
    ),
    row("xrange", -4, READONLY, ONE, Read, ranges::xrange).doc(
        STREAM,
        "5.0.0",
        "O(N), N being the entries returned",
        "Returns the entries between two IDs, oldest first.",
        "key start end [COUNT count]",
    ),
    row("xrevrange", -4, READONLY, ONE, Read, ranges::xrevrange).doc(
        STREAM,
        "5.0.0",
        "O(N), N being the entries returned",
        "Returns the entries between two IDs, newest first.",
        "key end start [COUNT count]",
    ),
    row("xread", -4, READONLY | BLOCKING | MOVABLEKEYS, Keys::Streams, Read, reads::xread).doc(
        STREAM,
        "5.0.0",
        "O(N), N being the entries returned",
        "Returns the entries after the given IDs from one or more streams; waits for them with BLOCK.",
        "[COUNT count] [BLOCK milliseconds] [MAXCOUNT maxcount] [MAXSIZE maxsize] STREAMS key [key ...] id [id ...]",
    ),
    row("xreadgroup", -7, WRITE | BLOCKING | MOVABLEKEYS, Keys::Streams, Read, reads::xreadgroup).doc(
        STREAM,
        "5.0.0",
        "O(N), N being the entries returned",
        "Delivers new or already pending entries to a consumer of a group; waits for them with BLOCK.",
        "GROUP group consumer [COUNT count] [BLOCK milliseconds] [CLAIM min-idle-time] [NOACK] [MAXCOUNT maxcount] \
         [MAXSIZE maxsize] STREAMS key [key ...] id [id ...]",
    ),
    row("xack", -4, WRITE | FAST, ONE, Update, pending::xack).doc(
        STREAM,
        "5.0.0",
        "O(1) for each ID",
        "Acknowledges pending entries of a group and returns how many were pending.",
        "key group id [id ...]",
    ),
    row("xackdel", -6, WRITE | FAST, ONE, Delete, refs::xackdel).doc(
        STREAM,
        "8.2.0",
        "O(1) for each ID; with DELREF and ACKED O(G) for each ID, G being the groups",
        "Acknowledges pending entries of a group and removes them.",
        "key group [KEEPREF|DELREF|ACKED] IDS numids id [id ...]",
    ),
    row("xnack", -7, WRITE | FAST, ONE, Update, pending::xnack).doc(
        STREAM,
        "8.8.0",
        "O(1) for each ID",
        "Releases pending entries of a group, so that any consumer can claim them immediately.",
        "key group SILENT|FAIL|FATAL IDS numids id [id ...] [RETRYCOUNT count] [FORCE]",
    ),
row("xtake", -4, WRITE | BLOCKING, ONE, Update, jobs::xtake).doc(STREAM, REDIS_VERSION, "O(N), N being the jobs returned",
"Delivers jobs to a consumer of a group, each with a lease and a receipt; waits for them with BLOCK.",
"key group consumer [COUNT count] [BLOCK milliseconds] [TOKEN token] [SUSPECTS count] [AHEAD count] [RUN length] \
         [RETRIES order] [TOGETHER count] [TASKS count name [name ...]]"),
row("xsettle", -4, WRITE | FAST, ONE, Update, jobs::xsettle).doc(STREAM, REDIS_VERSION, "O(1) for each receipt",
"Finishes, fails or renews jobs by their receipts; with GUARD, atomically with its transaction or script.",
"key group [GUARD] DONE|FAIL|FATAL|SILENT|UNSTARTED|RENEW [DELAY milliseconds] [ERROR text] [TOGETHER count] \
         [ATTEMPTS count] [TASK name] \
         [NOTE name value [NOTE name value ...] | EACHNOTE name count value [value ...]] \
         RECEIPTS count receipt [receipt ...]"),
    row("xsubmit", -8, WRITE | DENYOOM | FAST, ONE, Insert, records::xsubmit).doc(
        STREAM,
        REDIS_VERSION,
        "O(log N) for the job and for each input, N being the job records of the stream",
        "Adds a job with a record, at once or when it is ready; creates the stream if it is missing.",
        "key group id [IN milliseconds | AT unix-time-milliseconds] [EXPIRE milliseconds] \
         [UNIQUE name | DEBOUNCE name milliseconds | AFTER count input [input ...]] \
         [NOTE name value [NOTE name value ...]] FIELDS count field value [field value ...]",
    ),
    row("xjob", -5, READONLY, ONE, Read, records::xjob).doc(
        STREAM,
        REDIS_VERSION,
        "O(log N) for each ID and each input returned, N being the job records of the stream",
        "Returns the records of jobs: their states, times, errors and notes.",
        "key [NOTES] [INPUTS] [FIELDS] \
         (IDS count id [id ...] | UNIQUE count name [name ...] | DEBOUNCE count name [name ...])",
    ),
    row("xcancel", -5, WRITE | FAST, ONE, Delete, records::xcancel).doc(
        STREAM,
        REDIS_VERSION,
        "O(log N) for each ID and each dependent job, N being the job records of the stream",
        "Cancels jobs that have records, and returns their states.",
        "key IDS count id [id ...]",
    ),
    row("xpromote", 3, WRITE | FAST, ONE, Update, records::xpromote).doc(
        STREAM,
        REDIS_VERSION,
        "O(log N), N being the job records of the stream",
        "Ends the delay of a scheduled job that has a record.",
        "key id",
    ),
    row("xclaim", -6, WRITE | FAST, ONE, Update, pending::xclaim).doc(
        STREAM,
        "5.0.0",
        "O(log N), N being the pending entries of the group",
        "Transfers pending entries to another consumer of the group.",
        "key group consumer min-idle-time id [id ...] [IDLE ms] [TIME unix-time-milliseconds] [RETRYCOUNT count] \
         [FORCE] [JUSTID] [LASTID lastid]",
    ),
    row("xautoclaim", -6, WRITE | FAST, ONE, Delete, pending::xautoclaim).doc(
        STREAM,
        "6.2.0",
        "O(1) for a small COUNT",
        "Scans the pending entries of a group, and transfers those that have been idle long enough to a consumer.",
        "key group consumer min-idle-time start [COUNT count] [JUSTID]",
    ),
    row("xpending", -3, READONLY, ONE, Read, pending::xpending).doc(
        STREAM,
        "5.0.0",
        "O(N), N being the entries returned; the summary O(C), C being the consumers",
        "Returns the pending entries of a group, as a summary or one by one.",
        "key group [[IDLE min-idle-time] start end count [consumer]]",
    ),
    container("xgroup", XGROUP).doc(STREAM, "5.0.0", "depends on the subcommand", "Manages consumer groups.", ""),
    container("xinfo", XINFO).doc(STREAM, "5.0.0", "depends on the subcommand", "Inspects streams, groups and consumers.", ""),
    container("xschedule", XSCHEDULE).doc(
        STREAM,
        REDIS_VERSION,
        "depends on the subcommand",
        "Manages entries that are appended later.",
        "",
    ),
];

const XSCHEDULE: &[Row] = &[
    row("xschedule|add", -8, WRITE | DENYOOM | FAST, SECOND, Insert, timers::add).doc(
        STREAM,
        REDIS_VERSION,
        "O(log N), N being the timers of the stream",
        "Schedules an entry to be appended once or repeatedly; creates the stream if it is missing.",
        "key token [REPLACE] [NOOVERLAP] IN|AT|EVERY|CRON when [TZ zone] field value [field value ...]",
    ),
    row("xschedule|cancel", 4, WRITE | FAST, SECOND, Delete, timers::cancel).doc(
        STREAM,
        REDIS_VERSION,
        "O(log N), N being the timers of the stream",
        "Removes a timer that has not fired, and frees its token.",
        "key token",
    ),
    row("xschedule|list", -3, READONLY, SECOND, Read, timers::list).doc(
        STREAM,
        REDIS_VERSION,
        "O(N), N being the timers returned",
        "Returns the timers of a stream, the earliest first.",
        "key [SERIES [AFTER token] | [FROM unix-time-milliseconds] [WITHREPEAT]] [COUNT count]",
    ),
    row("xschedule|len", 3, READONLY | FAST, SECOND, Read, timers::len).doc(
        STREAM,
        REDIS_VERSION,
        "O(1)",
        "Returns the number of timers that have not fired.",
        "key",
    ),
    plain("xschedule|help", 2, LOADING | STALE, timers::help).doc(
        STREAM,
        REDIS_VERSION,
        "O(1)",
        "Lists the subcommands.",
        "",
    ),
];

const XGROUP: &[Row] = &[
    row("xgroup|create", -5, WRITE | DENYOOM, SECOND, Insert, groups::create).doc(
        STREAM,
        "5.0.0",
        "O(1)",
        "Creates a consumer group that starts after an ID.",
        "key group id|$ [MKSTREAM] [ENTRIESREAD entries-read]",
    ),
    row("xgroup|setid", -5, WRITE, SECOND, Update, groups::setid).doc(
        STREAM,
        "5.0.0",
        "O(1)",
        "Moves the position of a consumer group.",
        "key group id|$ [ENTRIESREAD entries-read]",
    ),
    row("xgroup|destroy", 4, WRITE, SECOND, Delete, groups::destroy).doc(
        STREAM,
        "5.0.0",
        "O(N), N being the pending entries of the group",
        "Removes a consumer group, including its consumers and its pending list.",
        "key group",
    ),
    row("xgroup|createconsumer", 5, WRITE | DENYOOM, SECOND, Insert, groups::createconsumer).doc(
        STREAM,
        "6.2.0",
        "O(1)",
        "Creates a consumer in a group.",
        "key group consumer",
    ),
    row("xgroup|delconsumer", 5, WRITE, SECOND, Delete, groups::delconsumer).doc(
        STREAM,
        "5.0.0",
        "O(N), N being the pending entries of the consumer",
        "Removes a consumer and its pending entries, and returns how many were pending.",
        "key group consumer",
    ),
    row("xgroup|policy", -4, WRITE, Keys::Policy, Update, policy::xgroup).doc(
        STREAM,
        REDIS_VERSION,
        "O(1); O(N) to create or remove a policy or to change MAXDELIVER or keys, N being the unfinished entries",
        "Sets or returns how the server filters, orders, limits, retries and dead-letters the entries of a group.",
        policy::ARGUMENTS,
    ),
row("xgroup|replay", -7, WRITE, SECOND, Insert, jobs::replay).doc(STREAM, REDIS_VERSION, "O(1)",
"Delivers a finished entry to one group again, whether or not the stream still has it.",
"key group id field value [field value ...]"),
    row("xgroup|pause", -4, WRITE, SECOND, Update, flow::pause).doc(
        STREAM,
        REDIS_VERSION,
        "O(1)",
        "Stops the deliveries of a group or of one of its keys.",
        "key group [KEY value] [FOR milliseconds]",
    ),
    row("xgroup|resume", -4, WRITE, SECOND, Update, flow::resume).doc(
        STREAM,
        REDIS_VERSION,
        "O(1)",
        "Ends the pause of a group or of one of its keys.",
        "key group [KEY value]",
    ),
    plain("xgroup|help", 2, LOADING | STALE, groups::help).doc(
        STREAM,
        "5.0.0",
        "O(1)",
        "Lists the subcommands.",
        "",
    ),
];

const XINFO: &[Row] = &[
    row("xinfo|stream", -3, READONLY, SECOND, Read, info::stream).doc(
        STREAM,
        "5.0.0",
        "O(1); with FULL O(N), N being the size of the reply",
        "Describes a stream.",
        "key [FULL [COUNT count]]",
    ),
    row("xinfo|groups", 3, READONLY, SECOND, Read, info::groups).doc(
        STREAM,
        "5.0.0",
        "O(N), N being the groups",
        "Lists the consumer groups of a stream.",
        "key",
    ),
    row("xinfo|consumers", 4, READONLY, SECOND, Read, info::consumers).doc(
        STREAM,
        "5.0.0",
        "O(N), N being the consumers",
        "Lists the consumers of a group.",
        "key group",
    ),
    row("xinfo|policy", -3, READONLY, SECOND, Read, policy::xinfo).doc(
        STREAM,
        REDIS_VERSION,
        "O(1); O(N) with N skipped entries",
        "Returns the policy and counters of a group, or the number of skipped entries of a stream.",
        "key [group]",
    ),
    row("xinfo|flow", 4, READONLY, SECOND, Read, flow::show).doc(
        STREAM,
        REDIS_VERSION,
        "O(1)",
        "Returns whether a group is paused or throttled, and counts its keys.",
        "key group",
    ),
    row("xinfo|keys", -4, READONLY, SECOND, Read, flow::keys).doc(
        STREAM,
        REDIS_VERSION,
        "O(N), N being the ordering keys of the group. O(1) with KEY.",
        "Lists the ordering keys of a group that are blocked or have waited longest, or looks one up.",
        "key group [KEY value] [BLOCKED] [COUNT count]",
    ),
    row("xinfo|entry", 5, READONLY, SECOND, Read, jobs::entry).doc(
        STREAM,
        REDIS_VERSION,
        "O(1)",
        "Returns the state, owner, attempt and last error of an entry in a group.",
        "key group id",
    ),
    row("xinfo|jobs", -3, READONLY, SECOND, Read, records::xinfo).doc(
        STREAM,
        REDIS_VERSION,
        "O(1); with a list O(N), N being the IDs returned",
        "Counts the job records of a stream, or lists its held or ended jobs.",
        "key [SCHEDULED|BLOCKED|ENDED [FROM cursor] [COUNT count]]",
    ),
    plain("xinfo|help", 2, LOADING | STALE, info::help).doc(
        STREAM,
        "5.0.0",
        "O(1)",
        "Lists the subcommands.",
        "",
    ),
];
