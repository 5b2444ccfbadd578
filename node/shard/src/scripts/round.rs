//! Runs the ready scripts as the last part of a batch. One such run is a *round*. See ADR 0019.
//!
//! The leader knows the order of its log. By replaying the proposals in flight and the current batch on a
//! clone of the applied state, it gets the state at the end of the log. Scripts that run on that state cannot
//! conflict with other writes, and need not wait for a commit before they run. The state after them stays with
//! the proposal, so that neither later rounds nor apply execute their writes again.

use crate::batch::arrange::{Arranger, Entry};
use crate::batch::draft::Draft;
use crate::planted;
use crate::read::follower::Freshness;
use crate::request::{Answer, ReadMode, ScriptRequest, Submission};
use crate::scripts::cost::ScriptCost;
use crate::scripts::grouping::{Requests, Round};
use crate::scripts::queue::ScriptQueue;
use crate::scripts::replay::Replay;
use crate::scripts::settlement::{Outcome, Placed, Settlement};
use crate::scripts::speculation::{Group, Trials};
use crate::state::holds::Held;
use crate::state::lineage::Predictions;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use weir_env::time::{Duration, Instant, timeout};
use weir_stream::cold::Access;

/// The batcher abandons a round that takes longer than this, which happens if a script calls a long command.
const ROUND_WAIT_MAX: Duration = Duration::from_millis(100);
/// After a script has called a long command, rounds run on another thread for this long.
const OFF_THREAD_FOR: Duration = Duration::from_secs(1);
/// How long a follower's round waits for the replica to catch up. After that, each failed script waits in a
/// task of its own.
const CATCH_UP_MAX: Duration = Duration::from_millis(100);
/// A round that has to replay more bytes than this runs on another thread.
const REPLAY_INLINE_BYTES_MAX: usize = 256 << 10;
/// A request whose result was discarded this often runs alone.
const DISCARDS_MAX: u8 = 4;

pub(crate) struct ScriptRounds {
    pub(crate) queue: ScriptQueue,
    pub(crate) trials: Arc<Trials>,
    pub(crate) settlement: Settlement,
    pub(crate) placed: mpsc::UnboundedSender<Placed>,
    pub(crate) freshness: Freshness,
    pub(crate) cost: ScriptCost,
    /// When a script last called a command that may take long.
    pub(crate) met_long_command: Option<Instant>,
}

/// The parts of the batcher that are needed to add a command to its draft.
pub(crate) struct Placing<'a> {
    pub(crate) draft: &'a mut Draft,
    pub(crate) arranger: &'a mut Arranger,
    pub(crate) held: &'a mut Held,
    /// The commands that wait for the next batch.
    pub(crate) gathered: &'a mut Vec<Submission>,
}

impl ScriptRounds {
    /// Whether the ready requests have so much work that they should wait neither for more nor for a commit.
    pub(crate) fn are_costly(&self) -> bool {
        self.cost.is_costly(self.queue.ready())
    }

    /// Runs the requests whose ticket is below `horizon`, and adds their writes to the draft. Returns `false` if some
    /// have to wait for all proposals in flight. With `may_split`, another round can follow before the next commit.
    pub(crate) async fn on_leader(
        &mut self,
        horizon: u64,
        may_split: bool,
        mut placing: Placing<'_>,
    ) -> bool {
        let (core, term) = (self.trials.core.clone(), placing.draft.term);
        let most = if may_split { self.cost.first_part(self.queue.ready()) } else { usize::MAX };
        let mut round = self.queue.take_round(horizon, most);
        for (_, requests) in &mut round.groups {
            redirect(requests, |request| request.tag.is_some_and(|tag| tag.term != term));
        }
        let mut later = VecDeque::new();
        let mut alone = round.take_alone(runs_alone, &mut later);
        self.queue.put_back(std::mem::take(&mut later));
        let mut placed = Placed {
            term,
            logged: Vec::new(),
            read_only: Vec::new(),
            conditions: Vec::new(),
            pauses: Vec::new(),
        };
        let (mut all_placed, mut in_flight) = (true, None);
        if !round.groups.is_empty() {
            // Apply removes a proposal and changes the state under the state lock, so the clone and the
            // proposals are consistent.
            let (mut replay, bytes) = {
                let (state, mut proposals) = (core.lock(), core.proposals.in_flight());
                in_flight = proposals.observe_last(term);
                (Replay::up_to(placing.draft, &state, &proposals), proposals.bytes())
            };
            replay.include(placing.draft);
            placing.draft.predictions = Predictions::new(replay.epoch, placing.draft.next_position());
            let is_light = bytes + placing.draft.bytes() <= REPLAY_INLINE_BYTES_MAX;
            let (chained, mut disturbed) = (round.chained.clone(), false);
            // Whether apply will not reach the state on which the next group ran.
            let (mut is_broken, mut served) = (false, BTreeSet::new());
            for mut group in self.run(round, replay, placing.draft.stamp.now_ms, is_light).await {
                self.cost.record(group.len(), group.steps);
                all_placed &= !group.has_outgrown;
                if is_broken && !chained.is_empty() {
                    later.extend(group.postpone());
                    continue;
                }
                let (position, prediction) = (placing.draft.next_position(), group.tried.take_prediction());
                if let Some(refusal) = group.not_owned() {
                    placing.draft.predictions.push(position, None);
                    is_broken = true;
                    later.append(&mut group.left);
                    // The slot that has left the shard may belong to another request of the group, so return
                    // the pipelined requests instead of failing them.
                    group.give_back_pipelined();
                    self.trials.answer(group, Some(refusal));
                    continue;
                }
                let logs = group.len() > 0 && (group.needs_log_entry() || !group.tried.due_keys().is_empty());
                let outcome = if logs && !disturbed {
                    self.place(&mut group, &mut placing, &mut disturbed)
                } else {
                    None
                };
                if logs || prediction.is_some() {
                    let is_placed = outcome.is_some() && placing.draft.next_position() > position;
                    placing.draft.predictions.push(position, prediction.filter(|_| is_placed));
                }
                if logs && outcome.is_none() {
                    (all_placed, is_broken) = (false, true);
                    later.extend(group.discard());
                    continue;
                }
                // Serving a blocked client changes the versions that all later writes get, in any slot.
                is_broken |= disturbed || placing.draft.next_position() > position + 1;
                served.extend(group.connections().filter(|id| chained.contains(id)));
                requeue(&mut group, &mut alone, &mut later);
                match outcome {
                    Some(outcome) => placed.logged.push((group, outcome)),
                    None if group.len() > 0 => placed.read_only.push(group),
                    None => {}
                }
            }
            let has_ended_early = !later.is_empty();
            self.queue.put_back(later);
            if has_ended_early {
                self.queue.let_others_pass(&chained, &served);
            }
        }
        if !placed.read_only.is_empty() {
            // Read-only results need leadership to be confirmed. If the draft has commands, its commit does
            // that. Otherwise a quorum round is needed.
            placed.conditions = match placing.draft.observe() {
                Some(committed) => vec![committed],
                None => in_flight.into_iter().chain([self.settlement.confirm_leadership()]).collect(),
            };
        }
        placing.draft.clients += placed.logged.iter().map(|(group, _)| group.len() - 1).sum::<usize>();
        let groups = placed.logged.iter().map(|(group, _)| group).chain(&placed.read_only);
        let large = groups.filter(|group| group.has_large_output && !group.met_long);
        placed.pauses = large.map(|group| self.queue.pause(group.reach)).collect();
        let _ = self.placed.send(placed);
        for (reach, requests) in alone {
            let earlier = placing.draft.observe().or_else(|| core.proposals.in_flight().observe_last(term));
            self.queue.run_alone(reach, requests, earlier);
        }
        all_placed
    }

    /// Serves the scripts that a follower may run, and redirects the others.
    pub(crate) async fn on_follower(&mut self) {
        let mut requests = self.queue.take_round(u64::MAX, usize::MAX).into_requests().collect();
        redirect(&mut requests, |request| request.mode == ReadMode::Leader);
        // None of the remaining requests is ordered by its connection, so the round is not chained.
        let (mut round, mut later) = (Round::of(requests), VecDeque::new());
        let mut alone = round.take_alone(runs_alone, &mut later);
        let mut failed = self.run_on_follower(round, &mut alone, false).await;
        if !failed.groups.is_empty()
            && matches!(timeout!(CATCH_UP_MAX, self.freshness.catch_up()).await, Ok(true))
        {
            failed = self.run_on_follower(failed, &mut alone, true).await;
        }
        alone.extend(failed.groups);
        alone.into_iter().for_each(|(reach, requests)| self.queue.run_alone(reach, requests, None));
    }

    /// Runs a round on the follower's state. Returns the requests whose errors may be caused by replication
    /// lag, unless the replica has just `caught_up`.
    async fn run_on_follower(&mut self, round: Round, alone: &mut Vec<Requests>, caught_up: bool) -> Round {
        let (mut failed, mut later) = (Round::default(), VecDeque::new());
        if !round.groups.is_empty()
            && let Some((machine, now_ms)) = self.freshness.copy().await
        {
            for mut group in self.run(round, Replay::of(machine), now_ms, false).await {
                if !caught_up && group.may_have_lagged() {
                    failed.groups.push((group.reach, group.discard()));
                    continue;
                }
                requeue(&mut group, alone, &mut later);
                self.settlement.on_follower(group);
            }
            self.queue.put_back(later);
        } else {
            round.into_requests().for_each(|request| request.fail(Answer::Moved));
        }
        failed
    }

    /// Runs a round on the state that `replay` produces. Switching threads costs more than most rounds, so
    /// the round runs on this thread unless it may be slow. Returns no groups if it exceeds
    /// [`ROUND_WAIT_MAX`].
    async fn run(&mut self, mut round: Round, mut replay: Replay, now_ms: u64, is_light: bool) -> Vec<Group> {
        let trials = self.trials.clone();
        if !round.is_chained() {
            // Run the oldest requests first, because the round may run out of time.
            round.groups.sort_by_key(|(_, requests)| requests.front().map(|first| first.ticket));
        }
        let may_block = !is_light || self.met_long_command.is_some_and(|at| at.elapsed() < OFF_THREAD_FOR);
        if !may_block && replay.advance(&trials.core, true) {
            // Only a round without long commands keeps its results, because such a command may copy a large value.
            let trial = trials.trial(replay.machine, now_ms, Access::Cached).declining_long_commands();
            let groups = trials.run_round(round, trial.predicting(trials.core.node.event_sink().is_some()));
            if groups.iter().any(|group| group.declined) {
                self.met_long_command = Some(Instant::now());
            }
            return groups;
        }
        let users = |(reach, requests): &Requests| {
            (*reach, requests.iter().filter_map(|request| request.connection).collect())
        };
        let users = round.groups.iter().map(users).collect();
        let mut running = self.trials.off_thread(move || {
            replay.advance(&trials.core, false);
            trials.run_round(round, trials.trial(replay.machine, now_ms, Access::Cached))
        });
        match timeout!(ROUND_WAIT_MAX, &mut running).await {
            Ok(groups) => groups.unwrap_or_default(),
            Err(_) => {
                self.queue.abandon(users, running);
                Vec::new()
            }
        }
    }

    /// Adds the group's command to the draft, unless it has to wait for disk space or for a blocked client. Sets
    /// `disturbed` if the state that later groups saw may no longer be the one at the end of the draft.
    fn place(&self, group: &mut Group, placing: &mut Placing<'_>, disturbed: &mut bool) -> Option<Outcome> {
        let (core, reach, draft) = (&self.trials.core, group.reach, &mut *placing.draft);
        let ((command, marks), (sender, outcome)) = (group.take_command(), oneshot::channel());
        let submission = Submission::marked(command, marks, sender);
        // The batcher decides who may use the disk reserve, for each script on its own.
        let needs_reserve = core.node.space_low() && submission.command.cost().grows();
        if needs_reserve || !self.freshness.group.try_reserve(submission.weight() as u64) {
            return None;
        }
        let mut waiting = vec![submission];
        let entry = Entry { nonce: draft.nonce, room: draft.room()?, is_start: false, held: placing.held };
        let arranged = placing.arranger.arrange(core, &mut waiting, entry);
        if arranged.is_empty() {
            return None;
        }
        let strays = |rider: &Submission| rider.command.find_slot(|slot| !reach.meets(slot.into())).is_some();
        *disturbed = !waiting.is_empty() || arranged[1..].iter().any(strays);
        placing.gathered.splice(..0, waiting);
        draft.extend(core, arranged);
        Some(outcome)
    }
}

/// Moves the requests of a group that did not run to `later`, or to `alone` if the first is a long script.
fn requeue(group: &mut Group, alone: &mut Vec<Requests>, later: &mut VecDeque<ScriptRequest>) {
    let mut left = std::mem::take(&mut group.left);
    if group.met_long { alone.push((group.reach, left)) } else { later.append(&mut left) }
}

fn runs_alone(request: &ScriptRequest) -> bool {
    if planted::runs_all_scripts_alone() && request.is_script() {
        return true;
    }
    request.discards >= DISCARDS_MAX
}

fn redirect(requests: &mut VecDeque<ScriptRequest>, matching: impl Fn(&ScriptRequest) -> bool) {
    if requests.iter().any(&matching) {
        let (moved, kept): (VecDeque<_>, _) = std::mem::take(requests).into_iter().partition(matching);
        *requests = kept;
        moved.into_iter().for_each(|request| request.fail(Answer::Moved));
    }
}
