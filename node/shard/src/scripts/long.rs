//! Runs one script in a task of its own, on a clone of the applied state, while the shard's other work
//! continues.
//!
//! The script's writes are applied only if the keys that it used are still unchanged. Otherwise it has been
//! *overtaken*, and runs again while writes to those keys wait.

use crate::planted;
use crate::read::follower::Freshness;
use crate::request::tag::Mark;
use crate::request::{Answer, ReadMode, ScriptRequest, Submission, submit, submit_marked};
use crate::scripts::settlement::Settlement;
use crate::scripts::speculation::{Group, Trials};
use crate::state::Core;
use crate::state::holds::Scope;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{Semaphore, mpsc};
use weir_script::progress::{Progress, STEPS_PER_SECOND};
use weir_stream::cold::Access;
use weir_stream::delivery::Rules;
use weir_stream::{Command, Condition, Key, Reply};

/// A script that adds more than this runs again if `maxmemory` was reached in the meantime.
const UNCHECKED_GROWTH_BYTES_MAX: u64 = 64 << 10;

/// While all permits for long scripts are taken, a script gets this many instructions before it has to wait for one.
const MEDIUM_STEPS: u64 = STEPS_PER_SECOND / 4;
/// The most long scripts of one shard that run at the same time. The same number of medium scripts may run
/// too.
const RUNNING_MAX: usize = 4;

/// The keys of a script's previous attempt, if the next one is likely to use the same.
type UsedKeys = Option<Arc<BTreeSet<Key>>>;

pub(crate) struct LongScripts {
    trials: Arc<Trials>,
    settlement: Settlement,
    freshness: Freshness,
    writes: mpsc::WeakUnboundedSender<Submission>,
    long_permits: Semaphore,
    medium_permits: Semaphore,
}

impl LongScripts {
    pub(crate) fn new(
        trials: Arc<Trials>,
        settlement: Settlement,
        freshness: Freshness,
        writes: mpsc::WeakUnboundedSender<Submission>,
    ) -> LongScripts {
        let (long_permits, medium_permits) = (Semaphore::new(RUNNING_MAX), Semaphore::new(RUNNING_MAX));
        LongScripts { trials, settlement, freshness, writes, long_permits, medium_permits }
    }

    /// Runs the script until it has a reply, repeating it after each conflict.
    pub(crate) async fn run(&self, request: ScriptRequest, progress: Arc<Progress>) {
        let (mut next, mut permit) = (Some(request), self.long_permits.try_acquire().ok());
        let mut used = None;
        if let Some(request) = next.take_if(|_| permit.is_none()) {
            let _permit = self.medium_permits.acquire().await;
            let medium = Progress::up_to(MEDIUM_STEPS);
            self.trials.host.show(&medium);
            next = self.attempt(request, medium, &mut used).await;
        }
        self.trials.host.show(&progress);
        while let Some(request) = next {
            if permit.is_none() {
                permit = self.long_permits.acquire().await.ok();
            }
            next = self.attempt(request, progress.clone(), &mut used).await;
        }
    }

    /// Runs the script once. Returns the request if it was overtaken or did not finish.
    async fn attempt(
        &self,
        request: ScriptRequest,
        progress: Arc<Progress>,
        used: &mut UsedKeys,
    ) -> Option<ScriptRequest> {
        let (core, reach) = (&self.trials.core, request.reach);
        let hold = match request.overtaken {
            true => Some(self.hold(Scope { reach, keys: used.take() }, request.pauses_expiry).await),
            false => None,
        };
        // The script's clone must include the seen times of earlier empty polls. Any log entry carries them,
        // so log one.
        if hold.is_none() && core.serving() && !core.lock().seen.is_empty() {
            self.barrier().await;
        }
        let term = core.status.term();
        let term = core.serving().then_some(term);
        let caught_up =
            term.is_none() && request.mode == ReadMode::Follower && self.freshness.catch_up().await;
        let (machine, now_ms) = match term {
            Some(_) => (core.lock().machine.clone(), core.clock.stamp_ms()),
            None if request.mode == ReadMode::Follower
                && let Some(copy) = self.freshness.copy().await =>
            {
                copy
            }
            None => {
                request.fail(Answer::Moved);
                return None;
            }
        };
        let (trials, rules) = (self.trials.clone(), machine.rules());
        let run = move || {
            let mut trial = trials.trial(machine, now_ms, Access::Load);
            let group = trials.run_group(reach, [request].into(), &mut trial, &progress, None);
            // The keys are released only after the reply, and the client's next script must not get BUSY meanwhile.
            progress.steps.store(0, Ordering::Relaxed);
            group
        };
        let mut group = self.trials.off_thread(run).await.ok()?;
        // A script that is overtaken despite a hold uses different keys on each run, so do not record its
        // keys.
        let used = hold.is_none().then_some(used);
        match term {
            _ if group.len() == 0 => group.left.pop_front(),
            // Long scripts run concurrently, and each has seen the same free memory below `maxmemory`. Check
            // the limit again, one script at a time.
            Some(term) if group.room_taken > UNCHECKED_GROWTH_BYTES_MAX => {
                let _turn = self.trials.growing.lock().await;
                let is_full = core.is_out_of_memory(&core.lock().machine);
                if is_full {
                    group.discard().pop_front()
                } else {
                    self.settle(group, term, rules, used).await
                }
            }
            Some(term) => self.settle(group, term, rules, used).await,
            None if !caught_up && group.may_have_lagged() => {
                group.discard().into_iter().for_each(|request| request.fail(Answer::Moved));
                None
            }
            None => {
                self.settlement.on_follower(group);
                None
            }
        }
    }

    /// Makes new writes to the keys in `scope` wait, and returns once all earlier writes are applied.
    async fn hold(&self, scope: Scope, pauses_expiry: bool) -> Hold {
        let core = &self.trials.core;
        core.holds.hold(scope.clone());
        core.holds.expiry_pauses.fetch_add(pauses_expiry.into(), Ordering::Release);
        let hold = Hold { scope, pauses_expiry, core: core.clone() };
        self.barrier().await;
        hold
    }

    /// Logs a command without effect, and waits until it is applied. Callers check the leadership afterwards.
    async fn barrier(&self) {
        submit(&self.writes, Command::ExpireDue { keys: Vec::new() }).await;
    }

    /// Logs the script's writes, or confirms that it read the latest state, and then replies. Returns the
    /// request if it was overtaken.
    async fn settle(
        &self,
        mut group: Group,
        term: u64,
        rules: Rules,
        used: Option<&mut UsedKeys>,
    ) -> Option<ScriptRequest> {
        let (over_all_keys, due) = (group.tried.depends_on_all_keys(), group.tried.due_keys().to_vec());
        // `used` is `None` if writes were already held back. Then expiry is the likely cause of a conflict, and that of
        // hash fields or stream entries can recur without end.
        let pauses_expiry = over_all_keys || used.is_none();
        // A separate expiry command could end up waiting for this script's own hold.
        let expiry_would_wait = !due.is_empty() && self.trials.core.holds.pauses_expiry();
        let outcome = if let Some(refusal) = group.not_owned() {
            Some(refusal)
        } else if group.needs_log_entry() || expiry_would_wait {
            let (command, marks) = group.take_command();
            if let Some(used) = used.filter(|_| !over_all_keys) {
                *used = Some(Arc::new(keys_used_by(&command)));
            }
            self.log(command, marks, rules).await
        } else if due.is_empty() {
            self.settlement.in_term(self.settlement.confirm_leadership().await.ok(), term)
        } else {
            self.settlement.in_term(submit(&self.writes, Command::ExpireDue { keys: due }).await, term)
        };
        if matches!(outcome, Some(Answer::Reply { reply: Reply::NilArray, .. })) {
            let again = |request| ScriptRequest { overtaken: true, pauses_expiry, ..request };
            return group.discard().pop_front().map(again);
        }
        self.trials.answer(group, outcome);
        None
    }

    /// Proposes the script's writes. They could have a different result under other apply rules, so a switch
    /// of the rules counts as a conflict.
    async fn log(&self, command: Command, marks: Vec<Mark>, rules: Rules) -> Option<Answer> {
        let core = &self.trials.core;
        let _kept = (rules < Rules::NEWEST).then(|| core.holds.keep_rules());
        if core.must_switch_rules() || core.lock().machine.rules() != rules {
            return Some(Answer::Reply { reply: Reply::NilArray, index: 0 });
        }
        if let Some((first, rest)) = planted::split_script(&command) {
            return match submit_marked(&self.writes, first, marks).await {
                Some(Answer::Reply { reply: Reply::Ok, .. }) => submit(&self.writes, rest).await,
                other => other,
            };
        }
        submit_marked(&self.writes, command, marks).await
    }
}

fn keys_used_by(script: &Command) -> BTreeSet<Key> {
    let conditions = if let Command::Checked { conditions, .. } = script { &conditions[..] } else { &[] };
    let checked = conditions.iter().filter_map(|condition| match condition {
        Condition::Version(_, key, _) | Condition::State(_, key, _) => Some(key),
        Condition::Fingerprint(..) => None,
    });
    script.keys().chain(checked).cloned().collect()
}

/// A guard that holds back writes to a script's keys. When it is dropped, those writes continue in their
/// original order.
struct Hold {
    scope: Scope,
    pauses_expiry: bool,
    core: Arc<Core>,
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.core.holds.expiry_pauses.fetch_sub(self.pauses_expiry.into(), Ordering::Release);
        self.core.holds.release(&self.scope);
        // Let the batcher pick up the writes that were held back.
        self.core.proposals.wake_batcher();
    }
}
