//! XTAKE, XSETTLE and XGROUP REPLAY: the commands and helpers that their tests share.

mod ahead;
mod alternation;
mod bounds;
mod carriers;
mod failures;
mod guards;
mod joint;
mod quotas;
pub(crate) mod random;
mod receipts;
mod recorded;
pub(crate) mod records;
mod replays;
mod runs;
mod suspects;
mod tasks;
mod timing;

use super::{ack_wait, command, set_options, set_policy, values};
use crate::support::*;
use weir_stream::delivery::*;
use weir_stream::*;

const LEASE_MS: u64 = 100;
const BACKOFF_MS: u64 = 1000;

/// XTAKE from the stream `s`.
pub(super) fn xtake(group: &str, consumer: &str, count: u64, token: Option<&str>) -> Command {
    let read = Xreadgroup { count: Some(count), ..xreadgroup_call(group, consumer, "s", ">") };
    Command::Xtake(Box::new(Xtake { read, token: token.map(key), max_size: None }))
}

/// Adds SUSPECTS to an XTAKE.
pub(super) fn with_suspects(take: Command, suspects: Option<u64>) -> Command {
    match (take, suspects) {
        (Command::Xtake(take), Some(suspects)) => Command::XtakeWithin { take, suspects, ahead: None },
        (take, _) => take,
    }
}

/// Adds AHEAD and RUN to an XTAKE.
pub(super) fn with_ahead(take: Command, extra: u64, run: u64) -> Command {
    let (mut take, suspects) = match take {
        Command::Xtake(take) => (take, u64::MAX),
        Command::XtakeWithin { take, suspects, .. } => (take, suspects),
        other => panic!("{other:?}"),
    };
    let slots = take.read.count.unwrap();
    take.read.count = Some(slots + extra);
    Command::XtakeWithin { take, suspects, ahead: Some(Ahead { slots, run }) }
}

/// Adds RETRIES and TOGETHER to an XTAKE.
pub(super) fn with_retries(take: Command, retries: RetryOptions) -> Command {
    match take {
        take if retries == RetryOptions::default() => take,
        Command::Xtake(take) => {
            Command::XtakeWithRetries { take, suspects: u64::MAX, ahead: None, retries, tasks: None }
        }
        Command::XtakeWithin { take, suspects, ahead } => {
            Command::XtakeWithRetries { take, suspects, ahead, retries, tasks: None }
        }
        other => panic!("{other:?}"),
    }
}

/// Adds TASKS to an XTAKE.
pub(super) fn with_tasks(take: Command, names: &str) -> Command {
    let tasks = Some(names.split_whitespace().map(|name| TaskName::of(name.as_bytes())).collect());
    let (take, suspects, ahead, retries) = match take {
        Command::Xtake(take) => (take, u64::MAX, None, RetryOptions::default()),
        Command::XtakeWithin { take, suspects, ahead } => (take, suspects, ahead, RetryOptions::default()),
        Command::XtakeWithRetries { take, suspects, ahead, retries, .. } => (take, suspects, ahead, retries),
        other => panic!("{other:?}"),
    };
    Command::XtakeWithRetries { take, suspects, ahead, retries, tasks }
}

fn alternating(take: Command) -> Command {
    with_retries(take, RetryOptions { alternates: true, together: 0 })
}

/// XTAKE with COUNT, AHEAD and RUN, as the consumer `a`.
fn xtake_ahead(count: u64, extra: u64, run: u64) -> Command {
    with_ahead(xtake("g", "a", count, None), extra, run)
}

/// The arguments of an XSETTLE without options, in the group `g` of `s`.
pub(super) fn settling(action: SettleAction, receipts: &[JobReceipt]) -> Xsettle {
    let (key, group, receipts) = (key("s"), key("g"), receipts.to_vec());
    Xsettle { key, group, guard: false, action, delay_ms: None, error: None, receipts, lacks_memory: false }
}

pub(super) fn xsettle(settle: Xsettle) -> Command {
    Command::Xsettle(Box::new(settle))
}

fn guard(action: SettleAction, receipts: &[JobReceipt]) -> Command {
    xsettle(Xsettle { guard: true, ..settling(action, receipts) })
}

/// XSETTLE with ERROR.
fn failure(action: SettleAction, receipt: JobReceipt, error: &str) -> Command {
    xsettle(Xsettle { error: Some(key(error)), ..settling(action, &[receipt]) })
}

pub(super) fn replay(group: &str, entry: &str, fields: &str) -> Command {
    command(DeliveryCommand::Replay {
        key: key("s"),
        group: key(group),
        id: id(entry),
        fields: words(fields),
    })
}

pub(super) fn xinfo_entry(group: &str, entry: &str) -> Query {
    Query::Delivery(DeliveryQuery::Entry { key: key("s"), group: key(group), id: id(entry) })
}

fn set_jitter(percent: u8) -> Command {
    let (key, group, jitter_percent) = (key("s"), key("g"), Some(percent));
    let (change, limits, selection) = Default::default();
    command(DeliveryCommand::SetSelection { key, group, change, limits, selection, jitter_percent })
}

fn set_limits(limits: LimitsChange) -> Command {
    set_options("g", PolicyChange::default(), limits, SelectionChange::default())
}

fn max_deliver(attempts: u64) -> Command {
    set_policy("s", PolicyChange { max_deliver: Some(attempts), ..Default::default() })
}

/// DEADLETTER {s}dead.
fn dead_letters() -> Command {
    set_policy("s", PolicyChange { dead_letter: Some(key("{s}dead")), ..Default::default() })
}

/// The first word of a reply, such as `!STALE`.
fn code(reply: &str) -> &str {
    reply.split(' ').next().unwrap()
}

/// The jobs in a reply to XTAKE.
fn jobs_of(reply: Reply) -> Vec<Reply> {
    match reply {
        Reply::Array(jobs) => jobs,
        Reply::NilArray => Vec::new(),
        other => panic!("{other:?}"),
    }
}

fn receipt_of(job: &Reply) -> JobReceipt {
    JobReceipt::parse(values(job, "receipt").as_bytes()).unwrap()
}

impl Shard {
    /// Like [`Shard::with_jobs`], at format level 8 and with ACKWAIT and BACKOFF. All entries have the field `k x`.
    fn with_queue(count: u64) -> Shard {
        let policy = PolicyChange { backoff_ms: Some(vec![BACKOFF_MS]), ..ack_wait(LEASE_MS) };
        let mut shard = Shard::with_options(Rules::Level8, policy, Default::default(), Default::default());
        (1..=count).for_each(|n| _ = shard.run(xadd("s", &format!("{n}-0"), "k x")));
        shard
    }

    /// A queue at format level 9 with PERKEY 1 and no back-off. Its entries, from `1-0` on, have these ordering keys.
    fn with_ordered_jobs(keys: &str) -> Shard {
        let mut shard =
            Shard::with_options(Rules::Level9, ack_wait(LEASE_MS), super::keyed(1, None), Default::default());
        for (n, name) in (1..).zip(keys.split_whitespace()) {
            shard.run(xadd("s", &format!("{n}-0"), &format!("k {name}")));
        }
        shard
    }

    /// Takes a run of exactly `N` jobs as the consumer `a`.
    #[track_caller]
    fn take_run<const N: usize>(&mut self) -> [JobReceipt; N] {
        let jobs = self.jobs(xtake_ahead(N as u64, 0, N as u64));
        Vec::from_iter(jobs.iter().map(receipt_of)).try_into().unwrap()
    }

    fn jobs(&mut self, take: Command) -> Vec<Reply> {
        jobs_of(self.machine.apply(Stamp { now_ms: self.now_ms }, &take, true).reply)
    }

    /// Takes exactly `N` jobs.
    #[track_caller]
    fn receipts<const N: usize>(&mut self, consumer: &str) -> [JobReceipt; N] {
        let jobs = self.jobs(xtake("g", consumer, N as u64, None));
        Vec::from_iter(jobs.iter().map(receipt_of)).try_into().unwrap()
    }

    /// Takes all jobs that are due as a new consumer, and returns the values of their fields that are in `names`.
    fn take_due(&mut self, names: &str) -> String {
        self.taken(xtake("g", "other", 100, None), names)
    }

    /// Runs an XTAKE, and returns the values of its jobs' fields that are in `names`.
    fn taken(&mut self, take: Command, names: &str) -> String {
        let jobs = self.jobs(take);
        Vec::from_iter(jobs.iter().map(|job| values(job, names))).join(", ")
    }

    fn settle(&mut self, action: SettleAction, receipts: &[JobReceipt]) -> String {
        self.run(xsettle(settling(action, receipts)))
    }

    /// The values of those fields of XINFO ENTRY that are in `names`.
    fn entry(&self, entry: &str, names: &str) -> String {
        values(&self.machine.query_as_logged(self.now_ms, &xinfo_entry("g", entry)), names)
    }

    /// All state of the keys except the internal version of each stream, which any write to a group advances.
    fn contents(&self) -> Vec<transfer::Change> {
        let mut changes = self.changes();
        for change in &mut changes {
            if let transfer::Change::Stream(info) = change {
                info.version = 0;
            }
        }
        changes
    }

    /// Asserts that no action on the receipt changes anything, with or without GUARD.
    #[track_caller]
    fn assert_stale(&mut self, receipt: JobReceipt, case: &str) {
        use SettleAction::*;
        let before = self.contents();
        for action in [Done, Fail, Fatal, Silent, Renew] {
            assert_eq!(self.run(failure(action, receipt, "late")), "[stale]", "{action:?} after {case}");
            assert_eq!(code(&self.run(guard(action, &[receipt]))), "!STALE", "{action:?} after {case}");
        }
        assert_eq!(self.contents(), before, "{case}");
    }
}
