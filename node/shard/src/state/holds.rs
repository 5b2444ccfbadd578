//! Writes that wait for a script, so that it is not overtaken for ever.

use crate::request::Submission;
use parking_lot::Mutex;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::Notify;
use weir_script::Reach;
use weir_stream::{Command, Key, Slot};

/// What one script holds.
#[derive(Clone, PartialEq)]
pub(crate) struct Scope {
    pub(crate) reach: Reach,
    /// The keys that it is expected to use, in any database. Sweeps and dead letters of other streams need not wait.
    pub(crate) keys: Option<Arc<BTreeSet<Key>>>,
}

/// What is held now. The batcher looks here at each command that it takes.
#[derive(Default)]
pub(crate) struct Holds {
    count: AtomicUsize,
    held: Mutex<Vec<Scope>>,
    began: Notify,
    /// Scripts that ran under older rules and are on their way into the log.
    rule_keepers: AtomicUsize,
    /// Holds that ended.
    ended: AtomicUsize,
    /// Scripts that depend on every key of a database and are running again.
    pub(crate) over_all_keys: AtomicUsize,
}

/// Writes that the batcher took and put aside.
#[derive(Default)]
pub(crate) struct Held {
    pub(crate) waiting: Vec<Submission>,
    /// What may go on, in its order; some of it may have to wait again.
    freed: VecDeque<Submission>,
    /// [`Holds::ended`] when it was last looked at.
    seen: usize,
}

impl Held {
    /// The next one that may go on, before any that came later.
    pub(crate) fn next(&mut self, holds: &Holds) -> Option<Submission> {
        self.refresh(holds);
        self.freed.pop_front()
    }

    pub(crate) fn freed(&self) -> impl Iterator<Item = &Submission> {
        self.freed.iter()
    }

    /// Frees what is waiting if a hold has ended.
    pub(crate) fn refresh(&mut self, holds: &Holds) {
        let ended = holds.ended.load(Ordering::Acquire);
        if self.seen != ended {
            self.seen = ended;
            // What is left of those that were freed before came after them.
            let waiting = std::mem::take(&mut self.waiting).into_iter();
            self.freed = waiting.chain(std::mem::take(&mut self.freed)).collect();
        }
    }
}

impl Holds {
    /// Lets later writes to these keys wait.
    pub(crate) fn hold(&self, scope: Scope) {
        self.held.lock().push(scope);
        self.count.fetch_add(1, Ordering::Release);
        self.began.notify_waiters();
    }

    /// Ends one hold on these keys.
    pub(crate) fn release(&self, scope: &Scope) {
        let mut held = self.held.lock();
        if let Some(at) = held.iter().position(|other| other == scope) {
            held.swap_remove(at);
        }
        drop(held);
        self.count.fetch_sub(1, Ordering::Release);
        self.ended.fetch_add(1, Ordering::Release);
    }

    /// Whether a script that depends on every key of a database is running again, so that any expiry would overtake it.
    pub(crate) fn pauses_expiry(&self) -> bool {
        self.over_all_keys.load(Ordering::Acquire) > 0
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

    /// Submits a sweep or a dead letter with `submit`, but returns `None` instead of waiting for a script. The command
    /// may then still be applied after the script.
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

    /// Whether the command has to wait. Scripts take turns among themselves, and a key that ends does so once.
    pub(crate) fn stops(&self, command: &Command) -> bool {
        if !self.any() || command.is_script() {
            return false;
        }
        if let Command::ExpireDue { keys } = command.inner()
            && (keys.is_empty() || !self.pauses_expiry())
        {
            return false;
        }
        // It may change any stream.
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
