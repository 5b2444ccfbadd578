//! The order of a shard's scripts and pipelined commands.
//!
//! Requests are ready for the batcher's next round (`round.rs`), unless a long script is running on their keys, or an
//! earlier script of their connection is waiting for one.

use crate::request::{Answer, ConnectionId, ScriptRequest};
use crate::scripts::grouping::Round;
use crate::scripts::long::LongScripts;
use crate::scripts::speculation::{Group, Trials};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{mpsc, oneshot};
use weir_command::error;
use weir_script::Reach;
use weir_script::progress::{Progress, steps_in, steps_max};

/// The most requests in one round.
const ROUND_MAX: usize = 128;

const BUSY: &str = "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.";

pub(crate) struct ScriptQueue {
    trials: Arc<Trials>,
    long: Arc<LongScripts>,
    requests: mpsc::UnboundedReceiver<ScriptRequest>,
    ready: VecDeque<ScriptRequest>,
    /// See [`ScriptQueue::let_others_pass`].
    next_round_max: Option<usize>,
    busy: BTreeMap<Reach, Busy>,
    /// A script that may touch any key of the shard, followed by all later requests. They wait until no keys
    /// are busy.
    shard_wide: VecDeque<ScriptRequest>,
    ended: mpsc::UnboundedSender<Ended>,
    endings: mpsc::UnboundedReceiver<Ended>,
}

/// Keys that are no longer busy, with the requests that have to run again.
type Ended = (Reach, VecDeque<ScriptRequest>);

/// The keys of a group, and the connections of its scripts.
type Users = (Reach, Vec<ConnectionId>);

/// See [`ScriptQueue::pause`].
struct Pause(Reach, mpsc::UnboundedSender<Ended>);

impl Drop for Pause {
    fn drop(&mut self) {
        let _ = self.1.send((self.0, VecDeque::new()));
    }
}

/// Keys on which a long script or an abandoned round is running outside the batcher, or which are paused.
#[derive(Default)]
struct Busy {
    /// The progress of the long script, if there is one.
    progress: Option<Arc<Progress>>,
    /// How many groups have made the keys busy and have not ended.
    holders: usize,
    behind: VecDeque<ScriptRequest>,
    /// The connections that have a script running on these keys, or in `behind`.
    connections: BTreeSet<ConnectionId>,
}

impl Busy {
    fn push(&mut self, request: ScriptRequest) {
        self.connections.extend(request.connection);
        self.behind.push_back(request);
    }

    /// Whether scripts that would have to wait are refused. A threshold of 0 lets them wait.
    fn is_too_long(&self, threshold_ms: usize) -> bool {
        let steps = |progress: &Arc<Progress>| progress.steps.load(Ordering::Relaxed);
        threshold_ms > 0 && self.progress.as_ref().map_or(0, steps) > steps_in(threshold_ms)
    }
}

impl ScriptQueue {
    pub(crate) fn new(
        trials: Arc<Trials>,
        long: LongScripts,
        requests: mpsc::UnboundedReceiver<ScriptRequest>,
    ) -> ScriptQueue {
        let (ended, endings) = mpsc::unbounded_channel();
        let (ready, next_round_max, busy, shard_wide) = Default::default();
        ScriptQueue {
            trials,
            long: Arc::new(long),
            requests,
            ready,
            next_round_max,
            busy,
            shard_wide,
            ended,
            endings,
        }
    }

    pub(crate) fn ready(&self) -> usize {
        self.ready.len()
    }

    /// Takes new requests and releases the keys that are no longer busy, without waiting.
    pub(crate) fn refresh(&mut self) {
        while let Ok(ended) = self.endings.try_recv() {
            self.end(ended);
        }
        while let Ok(next) = self.requests.try_recv() {
            self.admit(next);
        }
    }

    /// Waits for a request, or for busy keys to become free. Cancel safe.
    pub(crate) async fn changed(&mut self) {
        tokio::select! {
            biased;
            Some(ended) = self.endings.recv() => self.end(ended),
            Some(next) = self.requests.recv() => self.admit(next),
        }
    }

    /// Takes the next round: up to `most` of the first ready requests whose ticket is below `horizon`.
    pub(crate) fn take_round(&mut self, horizon: u64, most: usize) -> Round {
        let most = most.min(self.next_round_max.take().unwrap_or(ROUND_MAX));
        let count = self
            .ready
            .iter()
            .take(most.min(ROUND_MAX))
            .take_while(|request| request.ticket < horizon)
            .count();
        Round::of(self.ready.drain(..count).collect())
    }

    /// Puts requests of the last round back, ahead of all others.
    pub(crate) fn put_back(&mut self, requests: VecDeque<ScriptRequest>) {
        requests.into_iter().rev().for_each(|request| self.ready.push_front(request));
    }

    /// After a round has ended early, keeps its `chained` connections from ending many more for the others. Those that it has
    /// `served` move to the back, and the requests ahead of all chained ones get the next round to themselves.
    pub(crate) fn let_others_pass(
        &mut self,
        chained: &BTreeSet<ConnectionId>,
        served: &BTreeSet<ConnectionId>,
    ) {
        if chained.is_empty() {
            return;
        }
        let is_in = |set: &BTreeSet<_>, request: &ScriptRequest| {
            request.connection.is_some_and(|id| set.contains(&id))
        };
        self.ready.make_contiguous().sort_by_key(|request| is_in(served, request));
        self.next_round_max =
            self.ready.iter().position(|request| is_in(chained, request)).filter(|ahead| *ahead > 0);
    }

    /// Runs the first of `requests` outside the batcher once `earlier` has ended. The others wait for it.
    pub(crate) fn run_alone(
        &mut self,
        reach: Reach,
        mut requests: VecDeque<ScriptRequest>,
        earlier: Option<oneshot::Receiver<Answer>>,
    ) {
        let first = requests.pop_front();
        self.put_back(requests);
        let Some(request) = first else { return };
        if !request.is_script() || request.must_return() {
            return request.give_back();
        }
        let progress = Progress::up_to(steps_max(self.trials.busy_threshold_ms()));
        self.occupy([(reach, Vec::from_iter(request.connection))], Some(progress.clone()));
        let (long, ended) = (self.long.clone(), self.ended.clone());
        let run = async move {
            if let Some(earlier) = earlier {
                let _ = earlier.await;
            }
            long.run(request, progress).await;
            let _ = ended.send((reach, VecDeque::new()));
        };
        self.trials.spawn.spawn("long script", Box::pin(run));
    }

    /// Makes requests for `reach` wait until the returned guard is dropped.
    pub(crate) fn pause(&mut self, reach: Reach) -> Box<dyn Send> {
        self.occupy([(reach, Vec::new())], None);
        Box::new(Pause(reach, self.ended.clone()))
    }

    /// Keeps the keys of an overdue round busy until it ends, and then queues its requests again.
    pub(crate) fn abandon(&mut self, users: Vec<Users>, round: oneshot::Receiver<Vec<Group>>) {
        let reaches = Vec::from_iter(users.iter().map(|(reach, _)| *reach));
        self.occupy(users, None);
        let ended = self.ended.clone();
        let wait = async move {
            let mut groups = round.await.unwrap_or_default().into_iter();
            for reach in reaches {
                let group = groups.next();
                // Any request that started may be the slow one, including a script that ran out of
                // instructions. Make them all run alone.
                let started = group.as_ref().map_or(0, |group| group.len() + usize::from(group.met_long));
                let mut requests = group.map(Group::discard).unwrap_or_default();
                requests.iter_mut().take(started).for_each(|one| one.discards = u8::MAX);
                let _ = ended.send((reach, requests));
            }
        };
        self.trials.spawn.spawn("slow scripts", Box::pin(wait));
    }

    /// Redirects all waiting requests.
    pub(crate) fn close(mut self) {
        self.refresh();
        let behind = self.busy.into_values().flat_map(|busy| busy.behind);
        self.ready
            .into_iter()
            .chain(behind)
            .chain(self.shard_wide)
            .for_each(|request| request.fail(Answer::Moved));
    }

    fn occupy(&mut self, users: impl IntoIterator<Item = Users>, progress: Option<Arc<Progress>>) {
        for (reach, connections) in users {
            let busy = self.busy.entry(reach).or_default();
            busy.progress = progress.clone().or_else(|| busy.progress.take());
            busy.holders += 1;
            busy.connections.extend(connections);
        }
        let later = std::mem::take(&mut self.shard_wide);
        std::mem::take(&mut self.ready).into_iter().chain(later).for_each(|request| self.admit(request));
    }

    /// Marks a request as ready, or makes it wait for the busy keys that it may touch. An ordinary command is
    /// returned to its connection instead of waiting for a script.
    fn admit(&mut self, request: ScriptRequest) {
        if self.busy.is_empty() && self.shard_wide.is_empty() {
            return self.ready.push_back(request);
        }
        let threshold_ms = self.trials.busy_threshold_ms();
        let waits_for_all = !self.shard_wide.is_empty() || request.reach == Reach::Shard;
        let too_long = match self.busy.get(&self.met_by(&request)) {
            _ if waits_for_all => self.busy.values().any(|busy| busy.is_too_long(threshold_ms)),
            Some(busy) => busy.is_too_long(threshold_ms),
            None => return self.enqueue(request),
        };
        // Return the request if its pipeline has had commands returned. A BUSY error would overtake those
        // commands.
        match request.is_script() && !request.must_return() {
            false => request.give_back(),
            true if too_long => request.reply(error(BUSY), 0),
            true if waits_for_all => self.shard_wide.push_back(request),
            true => self.enqueue(request),
        }
    }

    /// The keys for which `request` must wait if they are busy.
    fn met_by(&self, request: &ScriptRequest) -> Reach {
        if self.busy.contains_key(&Reach::Shard) { Reach::Shard } else { request.reach }
    }

    /// Puts a request behind the busy keys for which it or its connection waits, or else makes it ready.
    fn enqueue(&mut self, request: ScriptRequest) {
        let met = self.met_by(&request);
        let has_connection =
            |busy: &Busy| request.connection.is_some_and(|id| busy.connections.contains(&id));
        match self.busy.iter_mut().find(|(reach, busy)| **reach == met || has_connection(busy)) {
            Some((_, busy)) => busy.push(request),
            None => self.ready.push_back(request),
        }
    }

    fn end(&mut self, (reach, again): Ended) {
        let Some(busy) = self.busy.get_mut(&reach) else { return };
        busy.behind.extend(again);
        busy.holders -= 1;
        if busy.holders > 0 {
            return;
        }
        // These requests are older than all those in `shard_wide`.
        let mut freed = Vec::from(std::mem::take(&mut busy.behind));
        freed.sort_by_key(|request| request.ticket);
        self.busy.remove(&reach);
        freed.into_iter().for_each(|request| self.enqueue(request));
        if self.busy.is_empty() {
            self.ready.append(&mut self.shard_wide);
        }
    }
}
