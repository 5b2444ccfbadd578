//! Holds back writes to the keys of a long script, so that conflicting writes cannot force it to run again
//! forever.

use crate::request::{AnswerSender, Submission};
use parking_lot::Mutex;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::Notify;
use weir_script::Reach;
use weir_stream::{Command, Key, Slot};

/// The keys on which one script holds back writes.
#[derive(Clone, PartialEq)]
pub(crate) struct Scope {
    pub(crate) reach: Reach,
    /// The keys that the script is expected to use, in any database, if they are known. Sweeps and dead
    /// letters of other streams need not wait.
    pub(crate) keys: Option<Arc<BTreeSet<Key>>>,
}

/// The holds that are in effect. The batcher checks every command against them.
#[derive(Default)]
pub(crate) struct Holds {
    count: AtomicUsize,
    held: Mutex<Vec<Scope>>,
    began: Notify,
    /// The number of scripts that ran under older apply rules and are not logged yet.
    rule_keepers: AtomicUsize,
    /// The number of holds that have ended. The batcher watches it for changes.
    ended: AtomicUsize,
    /// The number of holds that also stop expiry.
    pub(crate) expiry_pauses: AtomicUsize,
}

/// The writes that the batcher has taken from its queue and set aside because of a hold.
#[derive(Default)]
pub(crate) struct Held {
    pub(crate) waiting: Vec<Submission>,
    /// The forwarded calls that have a write in `waiting`.
    calls: BTreeSet<usize>,
    /// Writes to check again because a hold has ended, in their original order. Some may have to wait for
    /// another hold.
    freed: VecDeque<Submission>,
    /// The value of [`Holds::ended`] at the last refresh.
    seen: usize,
}

impl Held {
    /// Whether `submission` must wait, either for a hold or for an earlier write that is still set aside.
    ///
    /// The writes of a forwarded call keep their order across slots, because the plain port relies on that if there is
    /// only one shard. If a hold has ended since the last refresh, its writes have to be released first.
    pub(crate) fn stops(&self, holds: &Holds, submission: &Submission) -> bool {
        holds.stops(&submission.command)
            || !self.waiting.is_empty()
                && (self.seen != holds.ended.load(Ordering::Acquire)
                    || call_of(submission).is_some_and(|call| self.calls.contains(&call)))
    }

    /// Sets `submission` aside until a hold ends.
    pub(crate) fn push(&mut self, submission: Submission) {
        self.calls.extend(call_of(&submission));
        self.waiting.push(submission);
    }

    /// Returns the next released write. It must be handled before any write that is still in the queue.
    pub(crate) fn next(&mut self, holds: &Holds) -> Option<Submission> {
        self.refresh(holds);
        self.freed.pop_front()
    }

    pub(crate) fn freed(&self) -> impl Iterator<Item = &Submission> {
        self.freed.iter()
    }

    /// Releases the waiting writes if a hold has ended since the last call.
    pub(crate) fn refresh(&mut self, holds: &Holds) {
        let ended = holds.ended.load(Ordering::Acquire);
        if self.seen != ended {
            self.seen = ended;
            self.calls.clear();
            // Writes that were released earlier and not taken yet are newer than the waiting ones, so they
            // stay behind them.
            let waiting = std::mem::take(&mut self.waiting).into_iter();
            self.freed = waiting.chain(std::mem::take(&mut self.freed)).collect();
        }
    }
}

fn call_of(submission: &Submission) -> Option<usize> {
    submission.sender.as_ref().and_then(AnswerSender::forwarded_call)
}

impl Holds {
    /// Makes later writes to the keys in `scope` wait.
    pub(crate) fn hold(&self, scope: Scope) {
        self.held.lock().push(scope);
        self.count.fetch_add(1, Ordering::Release);
        self.began.notify_waiters();
    }

    /// Ends one hold on `scope`.
    pub(crate) fn release(&self, scope: &Scope) {
        let mut held = self.held.lock();
        if let Some(at) = held.iter().position(|other| other == scope) {
            held.swap_remove(at);
        }
        // In this order and under the lock, so that whoever finds the hold gone also sees that one has ended.
        self.ended.fetch_add(1, Ordering::Release);
        self.count.fetch_sub(1, Ordering::Release);
    }

    /// Whether key expiry must wait. It must while a script runs again that expiry could overtake every time.
    pub(crate) fn pauses_expiry(&self) -> bool {
        self.expiry_pauses.load(Ordering::Acquire) > 0
    }

    /// Delays the switch to newer rules until the result is dropped.
    pub(crate) fn keep_rules(&self) -> KeptRules<'_> {
        self.rule_keepers.fetch_add(1, Ordering::SeqCst);
        KeptRules(self)
    }

    pub(crate) fn keeps_rules(&self) -> bool {
        self.rule_keepers.load(Ordering::SeqCst) > 0
    }

    pub(crate) fn any(&self) -> bool {
        self.count.load(Ordering::Acquire) > 0
    }

    /// Whether the sweeps and dead letters of a stream have to wait.
    pub(crate) fn stops_stream(&self, slot: Slot, key: &Key) -> bool {
        let covers = |one: &Scope| {
            one.reach.meets(slot.into()) && one.keys.as_ref().is_none_or(|keys| keys.contains(key))
        };
        self.any() && self.held.lock().iter().any(covers)
    }

    /// Submits a sweep or a dead letter with `submit`, and waits for the outcome. Returns `None` as soon as a
    /// script holds one of its streams. The command may then still be applied after the script.
    pub(crate) async fn unless_stopped<F: Future>(
        &self,
        command: Command,
        submit: impl FnOnce(Command) -> F,
    ) -> Option<F::Output> {
        let streams: Vec<_> =
            command.keys().map(|key| (command.database().slot_of(key), key.clone())).collect();
        let stopped = async {
            loop {
                let began = self.began.notified();
                if streams.iter().any(|(slot, key)| self.stops_stream(*slot, key)) {
                    return;
                }
                began.await;
            }
        };
        tokio::select! {
            biased;
            () = stopped => None,
            output = submit(command) => Some(output),
        }
    }

    /// Whether `command` must wait for a hold. Scripts never do, because the script queue orders them. Expiry
    /// normally does not, because most keys expire only once. See [`Holds::pauses_expiry`].
    pub(crate) fn stops(&self, command: &Command) -> bool {
        if !self.any() || command.is_script() {
            return false;
        }
        if let Command::ExpireDue { keys } = command.inner()
            && (keys.is_empty() || !self.pauses_expiry())
        {
            return false;
        }
        // This command may change any stream.
        if matches!(command, Command::ExpireRecords { .. }) {
            return true;
        }
        if let Command::Delivery(work) = command.inner()
            && work.is_background_work()
        {
            return command.keys().any(|key| self.stops_stream(command.database().slot_of(key), key));
        }
        let held = self.held.lock();
        let touches = |one: &Scope| command.find_slot(|slot| one.reach.meets(slot.into())).is_some();
        held.iter().any(touches)
    }
}

/// See [`Holds::keep_rules`].
pub(crate) struct KeptRules<'a>(&'a Holds);

impl Drop for KeptRules<'_> {
    fn drop(&mut self) {
        self.0.rule_keepers.fetch_sub(1, Ordering::SeqCst);
    }
}
