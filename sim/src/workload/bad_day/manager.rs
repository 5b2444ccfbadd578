//! Adds the jobs, breaks and repairs the handlers, replays dead letters, and waits for the queue to drain.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use weir_resp::{ErrorKind, Value};

use super::{GROUP, Queue, Shortage, attempt, create_queue, insist, protocol, spec::STUCK_KEY};
use crate::{
    invariants::full_queues_drain,
    workload::{
        Worker, command,
        replies::{conclude, unexpected},
        values::{count, field, text},
    },
};

const BATCH_JOBS: u64 = 20;
const POLL: Duration = Duration::from_millis(80);
/// How long the handlers work between two periods of failures.
const RESPITE: Duration = Duration::from_millis(100);

pub(super) struct Manager<'a> {
    me: &'a mut Worker,
    queue: &'a Queue,
    /// The number of jobs whose XADD was acknowledged.
    accepted: u64,
}

/// States why the day is not over, for the case that the runner's deadline passes.
pub(super) fn report(me: &Worker, obstacle: impl Into<String>) {
    me.stage.reports.borrow_mut().bad_day = Some(obstacle.into());
}

impl<'a> Manager<'a> {
    /// Creates the queue and adds its backlog.
    pub(super) async fn with_backlog(me: &'a mut Worker, queue: &'a Queue) -> Self {
        let Queue { day, key, .. } = queue;
        let mut options =
            format!("BACKOFF {} MAXDELIVER {} DEADLETTER {key}:dead", day.backoff_ms, day.deliveries_max);
        if day.keys > 0 {
            options += " KEYFIELD customer PRIORITYFIELD priority ONDEAD ";
            options += if day.pauses_on_dead { "PAUSE" } else { "RELEASE" };
            options += if day.has_key_rate { " KEYRATE 10000 3600000" } else { "" };
        }
        create_queue(me, key, &options).await;
        if day.has_stuck_key() {
            insist(me, key, &format!("XGROUP PAUSE {key} {GROUP} KEY {STUCK_KEY}")).await;
        }
        let mut manager = Self { me, queue, accepted: 0 };
        while manager.accepted < day.backlog {
            manager.add(BATCH_JOBS).await;
        }
        manager
    }

    pub(super) async fn wait_until_full(&self) {
        report(self.me, "the ballast never got OOM");
        while self.queue.day.shortage != Shortage::Bookkeeping && !self.queue.was_full.get() {
            sleep(POLL / 4).await;
        }
    }

    /// Goes through the periods of failures. The handlers recover only once the nodes are full.
    pub(super) async fn fail(&mut self) {
        let day = self.queue.day;
        for _ in 0..day.periods {
            self.set_handlers_fail(true);
            let end = Instant::now() + Duration::from_millis(day.period_ms);
            while Instant::now() < end {
                sleep(POLL).await;
                self.add(BATCH_JOBS / 4).await;
                if day.replays_early {
                    self.replay().await;
                }
            }
            self.wait_until_full().await;
            self.set_handlers_fail(false);
            sleep(RESPITE).await;
        }
    }

    /// Waits for the jobs behind the stuck key, then resumes that key and waits for its jobs.
    pub(super) async fn drain(&mut self) {
        let Queue { day, key, .. } = self.queue;
        let mut commits = self.wait_for_jobs(|job| day.key_of(job) != STUCK_KEY).await;
        if day.stuck_every > 0 {
            self.wait_for_repack().await;
        }
        if day.has_stuck_key() {
            insist(self.me, key, &format!("XGROUP RESUME {key} {GROUP} KEY {STUCK_KEY}")).await;
            commits = self.wait_for_jobs(|_| true).await;
            self.me.stage.recorder.count_events("drains behind a stuck key", 1);
        }
        let lane = |job| if day.keeps_order() { day.key_of(job) } else { job };
        if let Err(evidence) = full_queues_drain::check_once_in_order(&commits, lane) {
            self.me.stage.recorder.violation(full_queues_drain::NAME, evidence);
        }
    }

    async fn wait_for_repack(&self) {
        let stage = &self.me.stage;
        report(self.me, "the sparse blocks around the jobs of the stuck key were not repacked");
        stage.reports.borrow_mut().awaits_repack = true;
        while stage.reports.borrow().awaits_repack {
            sleep(POLL / 4).await;
        }
        stage.trace.line(&self.me.name, "no stream is sparse");
        stage.recorder.count_events("drains after a repack", 1);
    }

    fn set_handlers_fail(&self, fail: bool) {
        self.queue.handlers_fail.set(fail);
        self.me.stage.trace.line(&self.me.name, if fail { "handlers fail" } else { "handlers succeed" });
    }

    /// Replays dead letters until the accepted jobs that are due have committed. Returns all commits.
    async fn wait_for_jobs(&mut self, is_due: impl Fn(u64) -> bool) -> Vec<u64> {
        let key = &self.queue.key;
        let read = format!("GET {key}:commits");
        loop {
            while self.replay().await.is_some_and(|replayed| replayed > 0) {
                sleep(POLL / 4).await;
            }
            sleep(POLL).await;
            let Some(reply) = attempt(self.me, key, &read).await else { continue };
            let Some(commits) = protocol::commits(&reply) else {
                unexpected(self.me, &read, &reply);
                return Vec::new();
            };
            let due = (1..=self.accepted).filter(|job| is_due(*job));
            match full_queues_drain::check_committed(due, &commits) {
                Ok(()) => return commits,
                Err(evidence) => {
                    let group = self.describe_group().await.unwrap_or_default();
                    report(self.me, format!("{evidence}; {group}"));
                }
            }
        }
    }

    /// Makes one attempt to list the group's counters that are not 0.
    async fn describe_group(&mut self) -> Option<String> {
        let (Queue { day, key, .. }, me) = (self.queue, &mut *self.me);
        let reads = ["POLICY", "FLOW"].map(|part| command(&format!("XINFO {part} {key} {GROUP}")));
        let fate = me.client.transact(key, &reads).await;
        let reply = conclude(me, "XINFO", fate).await?;
        let pairs = Vec::from_iter(reply.array()?.iter().filter_map(Value::array).flatten().cloned());
        let is_set = |name: &str| field(&pairs, name).and_then(count) > Some(0);
        if is_set("deferred") {
            // A rewind leaves the group indexing, and an eviction needs a long lane.
            let has_short_lanes = day.keys > self.accepted && !day.has_stuck_key();
            me.stage.recorder.count_events("samples with evicted jobs", u64::from(!is_set("indexing")));
            me.stage.recorder.count_events("samples with rewound jobs", u64::from(has_short_lanes));
        }
        let counter = |pair: &[Value; 2]| {
            Some(format!("{} {}", text(&pair[0])?, count(&pair[1]).filter(|count| *count > 0)?))
        };
        let counters = Vec::from_iter(pairs.as_chunks::<2>().0.iter().filter_map(counter)).join(", ");
        me.stage.trace.line(&me.name, &counters);
        Some(counters)
    }

    /// Makes one attempt to add the next jobs.
    async fn add(&mut self, jobs: u64) {
        let (Queue { day, key, .. }, me) = (self.queue, &mut *self.me);
        let batch = self.accepted + 1..=self.accepted + jobs;
        let request = format!("XADD of jobs {batch:?}");
        let commands = Vec::from_iter(batch.map(|job| protocol::add(key, day, job)));
        let fate = me.client.transact(key, &commands).await;
        let Some(reply) = conclude(me, &request, fate).await else { return };
        let is_added = |reply| matches!(ErrorKind::of_value(reply), None | Some(ErrorKind::IdTooSmall));
        if !reply.array().is_some_and(|replies| replies.iter().all(is_added)) {
            unexpected(me, &request, &reply);
        }
        me.stage.trace.line(&me.name, &request);
        self.accepted += jobs;
    }

    /// Makes one attempt to replay some dead letters, and returns their number.
    async fn replay(&mut self) -> Option<u64> {
        const REQUEST: &str = "the replay";
        let (key, me) = (&self.queue.key, &mut *self.me);
        let fate = me.client.attempt(key, &protocol::replay(key)).await;
        let reply = conclude(me, REQUEST, fate).await?;
        let counts = |replies: &[Value]| count(replies.first()?).zip(count(replies.get(1)?));
        let Some((replayed, read)) = reply.array().and_then(counts) else {
            unexpected(me, REQUEST, &reply);
            return None;
        };
        me.stage.trace.line(&me.name, format_args!("replayed {replayed} of {read} dead letters"));
        me.stage.recorder.count_events("replayed letters", replayed);
        me.stage.recorder.count_events("replays that waited for room", u64::from(replayed < read));
        Some(replayed)
    }
}
