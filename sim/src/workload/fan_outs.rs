//! A backlog of *parents*, each of which submits several *children* when it commits. Their records exceed the memory.
//!
//! Records last 100 s, which is longer than a run. So many parents stay refused, but every child that was submitted must
//! finish, in the order of its key.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::{task::spawn_local, time::sleep};
use weir_checker::reply::Fate;
use weir_resp::{ErrorKind, Value};

use super::{
    Worker,
    bad_day::{ANNOUNCEMENT_DELAY, GROUP, PATIENCE, attempt, create_queue, insist},
    command,
    replies::{conclude, is_out_of_room, unexpected},
    values::{count, field, parse, text},
};
use crate::invariants::full_queues_drain;

const POLL: Duration = Duration::from_millis(80);
const BATCH_JOBS: u64 = 50;
/// When a refused parent runs again.
const DELAY_MS: u64 = 4000;

/// The queue, as stored in a plan file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FanOuts {
    pub(crate) parents: u64,
    pub(crate) children: u64,
    pub(crate) is_indexed: bool,
    /// Each parent has an ordering key, which its children share. It counts only if the group is indexed.
    pub(crate) has_keys: bool,
}

struct Queue {
    spec: FanOuts,
    key: String,
    /// For each parent, the last child whose commit was sent. The parent itself is 0.
    sent: RefCell<BTreeMap<u64, u64>>,
    refusals: Cell<u64>,
}

struct Job {
    receipt: String,
    parent: u64,
    child: u64,
}

impl Queue {
    fn fields(&self, parent: u64, child: u64) -> String {
        let key = if self.spec.has_keys { format!(" customer {parent}") } else { String::new() };
        format!("parent {parent} child {child}{key}")
    }
}

/// Returns only if all children finish.
pub(super) async fn run(mut clients: [Worker; 3], spec: FanOuts) {
    clients.iter_mut().for_each(|me| me.client.patience = PATIENCE);
    let [mut me, consumers @ ..] = clients;
    let key = format!("{{{}}}:tree", me.stage.keys[0]);
    let queue = Rc::new(Queue { spec, key: key.clone(), sent: RefCell::default(), refusals: Cell::new(0) });
    report(&me, Some("the parents were not added".to_owned()));
    create_queue(&mut me, &key, if spec.is_indexed { "BACKOFF 0 KEYFIELD customer" } else { "BACKOFF 0" })
        .await;
    for first in (1..=spec.parents).step_by(BATCH_JOBS as usize) {
        add_parents(&mut me, &queue, first).await;
    }
    let tasks = consumers.map(|me| spawn_local(consume(me, queue.clone())));
    loop {
        sleep(POLL).await;
        let Some(info) = attempt(&mut me, &key, &format!("XINFO JOBS {key}")).await else { continue };
        let (waiting, refusals) =
            (info.array().and_then(|info| count(field(info, "queued")?)), queue.refusals.get());
        if waiting == Some(0) && refusals > 0 {
            break;
        }
        report(&me, Some(format!("{waiting:?} children are unfinished, after {refusals} refused commits")));
    }
    tasks.iter().for_each(|task| task.abort());
    me.stage.recorder.count_events("refused fan-outs", queue.refusals.get());
    // The nodes are nearly full, and the leader learns a little later that its followers have room again.
    insist(&mut me, &key, &format!("DEL {key}")).await;
    sleep(ANNOUNCEMENT_DELAY).await;
    report(&me, None);
}

fn report(me: &Worker, obstacle: Option<String>) {
    me.stage.reports.borrow_mut().bad_day = obstacle;
}

/// The IDs are explicit, so a repeated batch adds nothing.
async fn add_parents(me: &mut Worker, queue: &Queue, first: u64) {
    let add = |parent| command(&format!("XADD {} {parent} {}", queue.key, queue.fields(parent, 0)));
    let commands = Vec::from_iter((first..=queue.spec.parents).take(BATCH_JOBS as usize).map(add));
    loop {
        let fate = me.client.transact(&queue.key, &commands).await;
        if conclude(me, "the parents", fate).await.is_some() {
            return;
        }
    }
}

/// Runs until the task is aborted.
async fn consume(mut me: Worker, queue: Rc<Queue>) {
    let take = format!("XTAKE {} {GROUP} {} COUNT 8 BLOCK 100 RETRIES ALTERNATE", queue.key, me.name);
    loop {
        let Some(reply) = attempt(&mut me, &queue.key, &take).await.filter(|reply| !reply.is_nil()) else {
            continue;
        };
        let Some(jobs) = jobs(&reply) else { return unexpected(&me, &take, &reply) };
        for job in jobs {
            check_order(&me, &queue, &job);
            commit(&mut me, &queue, &job).await;
        }
    }
}

fn jobs(reply: &Value) -> Option<Vec<Job>> {
    let job = |row: &Value| {
        let (row, fields) = (row.array()?, field(row.array()?, "fields")?.array()?);
        let (parent, child) = (parse(field(fields, "parent")?)?, parse(field(fields, "child")?)?);
        Some(Job { receipt: text(field(row, "receipt")?)?.to_owned(), parent, child })
    };
    reply.array()?.iter().map(job).collect()
}

fn check_order(me: &Worker, queue: &Queue, &Job { parent, child, .. }: &Job) {
    let mut sent = queue.sent.borrow_mut();
    let last = sent.entry(parent).or_default();
    if queue.spec.is_indexed && queue.spec.has_keys && child > *last + 1 {
        let evidence = format!(
            "child {child} of parent {parent} was delivered before child {} had committed",
            *last + 1
        );
        me.stage.recorder.violation(full_queues_drain::NAME, evidence);
    }
    *last = child.max(*last);
}

/// Makes one attempt. If it is lost, the lease ends.
async fn commit(me: &mut Worker, queue: &Queue, Job { receipt, parent, child }: &Job) {
    let key = &queue.key;
    let submit = |child| {
        format!(
            "XSUBMIT {key} {GROUP} {parent}.{child} FIELDS {} {}",
            2 + u8::from(queue.spec.has_keys),
            queue.fields(*parent, child)
        )
    };
    let children = (1..=queue.spec.children).filter(|_| *child == 0).map(submit);
    let lines = children.chain([format!("XSETTLE {key} {GROUP} GUARD DONE RECEIPTS 1 {receipt}")]);
    match me.client.transact(key, &Vec::from_iter(lines.map(|line| command(&line)))).await {
        Fate::Refused(error) if is_out_of_room(&error) && *child == 0 => {
            queue.refusals.update(|count| count + 1);
            insist(me, key, &format!("XSETTLE {key} {GROUP} SILENT DELAY {DELAY_MS} RECEIPTS 1 {receipt}"))
                .await;
        }
        Fate::Refused(error) if matches!(ErrorKind::of(&error), ErrorKind::Stale | ErrorKind::Settled) => {}
        fate => _ = conclude(me, "a commit", fate).await,
    }
}
