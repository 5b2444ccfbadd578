//! Runs scripts on copies of the state, proposes what they did, and answers.

use crate::arrange::FedKeys;
use crate::follower::{self, Freshness};
use crate::limits::Charge;
use crate::reader::ReadRequest;
use crate::request::{AnswerSender, Submission, submit, submit_marked};
use crate::state::Core;
use crate::tag::{Mark, Tag};
use crate::types::{Answer, ReadMode};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{Semaphore, mpsc, oneshot};
use weir_cluster::level::Feature;
use weir_command::request::pubsub::Message;
use weir_env::{Env, Spawn};
use weir_script::progress::{End, LONG_STEPS, Progress, STEPS_PER_SECOND};
use weir_script::{Call, Host, Reach, Usage};
use weir_stream::{Command, Lookups, Machine, Query, Refusal, Reply, Trial, Tried};

/// A script that takes more instructions than this is run again, alone, so that others do not wait for it.
const SHORT_STEPS: u64 = STEPS_PER_SECOND / 500;
/// While all permits for long scripts are taken, a script gets this many instructions before it has to wait for one.
const MEDIUM_STEPS: u64 = STEPS_PER_SECOND / 4;
/// Once the scripts of a group have this much output, the remaining ones go into the next group.
const GROUP_BYTES_MAX: usize = 32 << 20;
/// Long scripts of one shard that run at the same time, and likewise medium ones.
const APART_MAX: usize = 4;

/// See the module.
pub(crate) struct Trials {
    core: Arc<Core>,
    freshness: Freshness,
    host: Arc<Host>,
    spawn: Arc<dyn Spawn>,
    writes: mpsc::WeakUnboundedSender<Submission>,
    reads: mpsc::WeakUnboundedSender<ReadRequest>,
    long_permits: Semaphore,
    medium_permits: Semaphore,
}

/// Nothing is on its way any more for these keys.
pub(crate) struct Ended {
    pub(crate) reach: Reach,
    /// Scripts that did not count, in their order.
    pub(crate) overtaken: Vec<ScriptRequest>,
}

/// Scripts that ran on one copy of the state, one after another.
pub(crate) struct Group {
    pub(crate) reach: Reach,
    tried: Tried,
    now_ms: u64,
    /// In which the copy was made; `None` on a follower.
    term: Option<u64>,
    ran: Vec<(ScriptRequest, Reply)>,
    messages: Vec<Message>,
    lookups: Lookups,
}

/// The state of a moment.
struct Copy {
    machine: Machine,
    now_ms: u64,
    term: Option<u64>,
}

/// What became of a round.
#[derive(Default)]
pub(crate) struct Ran {
    pub(crate) groups: Vec<Group>,
    /// What did not run to its end, and all that came after it for the same keys.
    pub(crate) left: BTreeMap<Reach, Vec<ScriptRequest>>,
}

impl Trials {
    pub(crate) fn new(
        env: &Env,
        freshness: Freshness,
        host: Arc<Host>,
        writes: mpsc::WeakUnboundedSender<Submission>,
        reads: mpsc::WeakUnboundedSender<ReadRequest>,
    ) -> Trials {
        Trials {
            core: freshness.core.clone(),
            freshness,
            host,
            spawn: env.spawn.clone(),
            writes,
            reads,
            long_permits: Semaphore::new(APART_MAX),
            medium_permits: Semaphore::new(APART_MAX),
        }
    }

    /// `busy-reply-threshold`.
    pub(crate) fn busy_threshold_ms(&self) -> usize {
        const DEFAULT: usize = 1000;
        self.core.services.get().map_or(DEFAULT, |services| services.settings.busy_reply_threshold.size())
    }

    /// Runs all, those of each slot on a copy of their own.
    pub(crate) async fn run_short(self: Arc<Self>, mut requests: Vec<ScriptRequest>) -> Ran {
        let Some(copy) = self.copy(&mut requests).await else { return Ran::default() };
        let trials = self.clone();
        self.elsewhere(move || trials.run_each(requests, copy)).await.unwrap_or_default()
    }

    fn run_each(&self, requests: Vec<ScriptRequest>, copy: Copy) -> Ran {
        let mut by_reach = BTreeMap::<Reach, Vec<ScriptRequest>>::new();
        let together = requests.iter().any(|request| request.call.reach() == Reach::Shard);
        for request in requests {
            let reach = if together { Reach::Shard } else { request.call.reach() };
            by_reach.entry(reach).or_default().push(request);
        }
        let (mut ran, mut trial) = (Ran::default(), self.trial(copy.machine, copy.now_ms));
        for (reach, requests) in by_reach {
            let short = || Progress::up_to(SHORT_STEPS);
            let (group, left) = self.run_group(reach, requests, copy.term, &mut trial, short);
            if !group.ran.is_empty() {
                ran.groups.push(group);
            }
            if !left.is_empty() {
                ran.left.insert(reach, left);
            }
        }
        ran
    }

    /// Runs scripts one after another, up to one that takes too long and is not alone: it and all after it are given back.
    fn run_group(
        &self,
        reach: Reach,
        requests: Vec<ScriptRequest>,
        term: Option<u64>,
        trial: &mut Trial,
        progress: impl Fn() -> Arc<Progress>,
    ) -> (Group, Vec<ScriptRequest>) {
        let (mut ran, mut messages) = (Vec::with_capacity(requests.len()), Vec::new());
        let mut requests = requests.into_iter();
        let (mut left, mut bytes, mut lookups) = (Vec::new(), 0, Lookups::default());
        let mut fed = (requests.len() > 1 && self.core.lock().waiters.any()).then(FedKeys::default);
        while let Some(request) = requests.next() {
            if request.sender.is_closed() {
                continue;
            }
            let (progress, mark) = (progress(), trial.mark());
            let mut usage = Usage::default();
            let (reply, published) =
                self.host.run_metered(&request.call, trial, self.core.space_low(), &progress, &mut usage);
            if matches!(reply, Err((End::Killed, _))) {
                // The following scripts share this `Progress` and were not the target.
                progress.killed.store(false, Ordering::Relaxed);
            }
            if fed.as_mut().is_some_and(|fed| !fed.admit(&self.core, trial.writes_since(mark))) {
                trial.undo(mark);
                left = std::iter::once(request).chain(requests).collect();
                break;
            }
            messages.extend(published);
            let looked_up = trial.take_lookups();
            match reply {
                Err((End::TooLong, _)) if progress.steps_max < LONG_STEPS => {
                    left = std::iter::once(request).chain(requests).collect();
                    break;
                }
                Ok(reply) | Err((_, reply)) => ran.push((request, reply)),
            }
            lookups += looked_up;
            bytes += usage.output_bytes;
            if bytes > GROUP_BYTES_MAX {
                left = requests.collect();
                break;
            }
        }
        (Group { reach, tried: trial.take(), now_ms: trial.now_ms(), term, ran, messages, lookups }, left)
    }

    /// Makes groups count, in a task of its own. Tells of each when it has ended.
    pub(crate) fn settle_all(self: Arc<Self>, groups: Vec<Group>, ended: &mpsc::UnboundedSender<Ended>) {
        if groups.is_empty() {
            return;
        }
        let (trials, ended) = (self.clone(), ended.clone());
        let task = async move {
            let settled = groups.into_iter().map(async |group| {
                let reach = group.reach;
                let overtaken = trials.settle(group).await;
                let _ = ended.send(Ended { reach, overtaken });
            });
            join_all(settled).await;
        };
        self.spawn.spawn("scripts", Box::pin(task));
    }

    /// Runs scripts of the same keys in a task of its own, for as long as each may take. All are answered.
    pub(crate) fn run_apart(
        self: Arc<Self>,
        reach: Reach,
        mut requests: Vec<ScriptRequest>,
        progress: Arc<Progress>,
        ended: &mpsc::UnboundedSender<Ended>,
    ) {
        let (trials, ended) = (self.clone(), ended.clone());
        let task = async move {
            let mut permit = trials.long_permits.try_acquire().ok();
            if permit.is_none() {
                let _permit = trials.medium_permits.acquire().await;
                let medium = Progress::up_to(MEDIUM_STEPS);
                trials.host.show(&medium);
                requests = trials.run_long(reach, requests, &medium).await;
            }
            trials.host.show(&progress);
            while !requests.is_empty() {
                if permit.is_none() {
                    permit = trials.long_permits.acquire().await.ok();
                }
                requests = trials.run_long(reach, requests, &progress).await;
            }
            let _ = ended.send(Ended { reach, overtaken: Vec::new() });
        };
        self.spawn.spawn("scripts apart", Box::pin(task));
    }

    /// Returns the scripts that were overtaken or did not finish.
    async fn run_long(
        self: &Arc<Self>,
        reach: Reach,
        mut requests: Vec<ScriptRequest>,
        progress: &Arc<Progress>,
    ) -> Vec<ScriptRequest> {
        let _hold = match requests.iter().any(|request| request.overtaken) {
            true => Some(self.hold(reach, requests.iter().any(|request| request.over_all_keys)).await),
            false => None,
        };
        let Some(copy) = self.copy(&mut requests).await else { return Vec::new() };
        // What is too large for one log entry with others goes alone.
        let later = if requests[0].alone { requests.split_off(1) } else { Vec::new() };
        let (trials, progress) = (self.clone(), progress.clone());
        let run = move || {
            let mut trial = trials.trial(copy.machine, copy.now_ms);
            let again = || {
                progress.steps.store(0, Ordering::Relaxed);
                progress.clone()
            };
            trials.run_group(reach, requests, copy.term, &mut trial, again)
        };
        let Some((group, left)) = self.elsewhere(run).await else { return later };
        let mut overtaken = self.settle(group).await;
        overtaken.extend(left.into_iter().chain(later));
        overtaken
    }

    /// Lets writes to these keys wait, and returns once all that were before them are applied.
    async fn hold(&self, reach: Reach, over_all_keys: bool) -> Hold {
        self.core.holds.hold(reach);
        self.core.holds.over_all_keys.fetch_add(over_all_keys.into(), Ordering::Release);
        let hold = Hold { reach, over_all_keys, core: self.core.clone() };
        // It does nothing but come after them. If it fails this node does not lead, and that is seen next.
        self.propose(Command::ExpireDue { keys: Vec::new() }).await;
        hold
    }

    /// The state that scripts run on. Redirects and removes those that this replica cannot serve; `None` if that is all.
    async fn copy(&self, requests: &mut Vec<ScriptRequest>) -> Option<Copy> {
        let term = Some(self.core.term());
        if self.core.serving() {
            let now_ms = self.core.clock.stamp_ms();
            return Some(Copy { machine: self.core.lock().machine.clone(), now_ms, term });
        }
        moved(requests.extract_if(.., |request| request.mode == ReadMode::Leader).collect());
        if requests.is_empty() || self.freshness.wait().await.is_none() {
            moved(std::mem::take(requests));
            return None;
        }
        let machine = self.core.lock().machine.clone();
        Some(Copy { now_ms: follower::now_ms(&self.core, &machine), machine, term: None })
    }

    fn trial(&self, machine: Machine, now_ms: u64) -> Trial {
        let level = self.core.level();
        let services = self.core.services.get().filter(|_| level.has(Feature::StreamSettings));
        let settings = services.map(|services| services.settings.for_streams()).unwrap_or_default();
        Trial::new(machine, now_ms).at_level(level.0).with_stream_settings(settings)
    }

    /// Does work that may take long where it holds up no task. `None`: it panicked.
    async fn elsewhere<R: Send + 'static>(&self, work: impl FnOnce() -> R + Send + 'static) -> Option<R> {
        let (done, ended) = oneshot::channel();
        let job = move || {
            let _ = done.send(work());
        };
        self.spawn.blocking("script", Box::new(job));
        ended.await.ok()
    }

    /// Makes what a group did count, or proves that it read the newest state, and answers. Gives back what was overtaken.
    async fn settle(&self, group: Group) -> Vec<ScriptRequest> {
        let Group { tried, now_ms, term, ran, messages, lookups, .. } = group;
        if ran.is_empty() {
            return Vec::new();
        }
        let over_all_keys = tried.depends_on_all_keys();
        let marks =
            || ran.iter().filter_map(|(request, reply)| Some(request.tag?.of_script(reply))).collect();
        // Without a receipt, the forwarding node could run the script again and repeat its messages.
        let needs_receipt = !messages.is_empty() && ran.iter().any(|(request, _)| request.tag.is_some());
        // It could be waiting for the hold of this very script.
        let expiry_would_wait = !tried.due_keys().is_empty() && self.core.holds.pauses_expiry();
        let answer = match (tried.foreign_slot(), term) {
            (Some(slot), _) => Some(Answer::Reply { reply: Reply::Error(Refusal::NotOwned(slot)), index: 0 }),
            (None, Some(_)) if tried.needs_log_entry() || needs_receipt || expiry_would_wait => {
                self.log(tried.into_command(now_ms), marks()).await
            }
            (None, Some(term)) => self.prove(&tried, term).await,
            // A follower cannot log a write or an expiry.
            (None, None) if tried.needs_log_entry() || !tried.due_keys().is_empty() => Some(Answer::Moved),
            (None, None) => {
                self.core.metrics.follower_reads.add(ran.len() as u64);
                Some(Answer::Reply { reply: Reply::Ok, index: 0 })
            }
        };
        match answer {
            Some(Answer::Reply { reply: Reply::Ok, index }) => {
                self.core.metrics.count(lookups);
                for (request, reply) in ran {
                    request.sender.send(Answer::Reply { reply, index });
                }
                if !messages.is_empty() {
                    self.host.publish(messages);
                }
                Vec::new()
            }
            Some(Answer::Reply { reply: Reply::NilArray, .. }) => ran
                .into_iter()
                .map(|(request, _)| ScriptRequest { over_all_keys, ..request.again(false) })
                .collect(),
            // Together they are more than a log entry can hold.
            Some(Answer::TooLarge) if ran.len() > 1 => {
                ran.into_iter().map(|(request, _)| request.again(true)).collect()
            }
            other => {
                for (request, _) in ran {
                    request.sender.send(same(&other));
                }
                Vec::new()
            }
        }
    }

    /// What scripts wrote, as one entry.
    async fn log(&self, command: Command, marks: Vec<Mark>) -> Option<Answer> {
        #[cfg(debug_assertions)]
        if let Some((first, rest)) = crate::planted::halves(&command) {
            return match submit_marked(&self.writes, first, marks).await {
                Some(Answer::Reply { reply: Reply::Ok, .. }) => self.propose(rest).await,
                other => other,
            };
        }
        submit_marked(&self.writes, command, marks).await
    }

    async fn propose(&self, command: Command) -> Option<Answer> {
        submit(&self.writes, command).await
    }

    /// Proves that nobody could have written anything that the copy lacks when it was made: this node led then, and still
    /// does.
    async fn prove(&self, tried: &Tried, term: u64) -> Option<Answer> {
        let due = tried.due_keys();
        let answer = if due.is_empty() {
            let (sender, receiver) = oneshot::channel();
            let query = Query::Versions { keys: Vec::new() };
            let request =
                ReadRequest { query, mode: ReadMode::Leader, park: None, ticket: 0, sender: sender.into() };
            self.reads.upgrade()?.send(request).ok()?;
            receiver.await.ok()
        } else {
            self.propose(Command::ExpireDue { keys: due.to_vec() }).await
        };
        match answer {
            Some(Answer::Reply { .. }) if self.core.term() == term => {
                Some(Answer::Reply { reply: Reply::Ok, index: 0 })
            }
            Some(Answer::Reply { .. }) => Some(Answer::Moved),
            other => other,
        }
    }
}

/// This node does not lead.
fn moved(requests: Vec<ScriptRequest>) {
    requests.into_iter().for_each(|request| request.sender.send(Answer::Moved));
}

/// What all of a group are answered if it did not count.
fn same(answer: &Option<Answer>) -> Answer {
    match answer {
        Some(Answer::Reply { reply: Reply::Error(Refusal::NotOwned(slot)), index }) => {
            Answer::Reply { reply: Reply::Error(Refusal::NotOwned(*slot)), index: *index }
        }
        Some(Answer::Moved) => Answer::Moved,
        Some(Answer::Busy | Answer::Later(_) | Answer::Resume(_)) => Answer::Busy,
        Some(Answer::OutOfSpace) => Answer::OutOfSpace,
        Some(Answer::TooLarge) => Answer::TooLarge,
        Some(Answer::Unknown | Answer::Reply { .. }) | None => Answer::Unknown,
    }
}

/// A script on its way.
pub(crate) struct ScriptRequest {
    pub(crate) call: Call,
    /// Whether a follower may run it.
    mode: ReadMode,
    pub(crate) sender: AnswerSender,
    _charge: Charge,
    tag: Option<Tag>,
    /// Somebody changed what it saw: others have to wait next time.
    pub(crate) overtaken: bool,
    /// It does not fit into one log entry with others.
    pub(crate) alone: bool,
    /// It was overtaken in a run that depended on every key of a database.
    over_all_keys: bool,
}

impl ScriptRequest {
    pub(crate) fn new(
        call: Call,
        mode: ReadMode,
        sender: AnswerSender,
        charge: Charge,
        tag: Option<Tag>,
    ) -> Self {
        ScriptRequest {
            call,
            mode,
            sender,
            _charge: charge,
            tag,
            overtaken: false,
            alone: false,
            over_all_keys: false,
        }
    }

    /// To run once more, while others wait. `alone`: in a log entry of its own.
    pub(crate) fn again(self, alone: bool) -> Self {
        ScriptRequest { overtaken: true, alone: self.alone || alone, ..self }
    }
}

/// Ends with its drop; what waited goes on in its order.
pub(crate) struct Hold {
    reach: Reach,
    over_all_keys: bool,
    core: Arc<Core>,
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.core.holds.over_all_keys.fetch_sub(self.over_all_keys.into(), Ordering::Release);
        self.core.holds.release(self.reach);
        // The batcher looks again.
        self.core.proposal_ended();
    }
}
