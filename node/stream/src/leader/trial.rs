//! Speculative execution: runs the commands of a script on a clone of the state.
//!
//! A trial records the versions of the keys that it touches. [`Command::Script`] repeats its writes with the same
//! timestamp only if those keys are unchanged, so every reply that the script saw is still valid.

use super::budget::Usage;
use super::prediction::{Prediction, Signals, Versions};
use super::{Budget, DeliveryLimits, MemoryLimit, Shortage};
use crate::cold::Access;
use crate::command::{
    Command, Condition, Cost, Cron, Key, Op, Query, Rule, SetEdit, Stamp, StreamSettings, Touch, Visitor,
};
use crate::machine::{Lookups, Machine};
use crate::reply::{Cause, Refusal, Reply, ready};
use crate::stream::Verdict;
use alloc::{boxed::Box, collections::BTreeMap, vec, vec::Vec};
use core::ops::ControlFlow;
use weir_types::{Database, Slot};

/// A speculative execution in progress: a clone of the state, with a record of the keys read and the writes made.
pub struct Trial {
    /// The state before the writes in `tried`, for rolling back.
    before: Machine,
    machine: Machine,
    now_ms: u64,
    tried: Tried,
    /// Total length of the keys that were touched.
    key_bytes: usize,
    level: u32,
    stream_settings: StreamSettings,
    declines_long: bool,
    declined: bool,
    access: Access,
    cold_bytes_max: usize,
    missed: bool,
    deliveries: Option<DeliveryLimits>,
    calendar: fn(&Cron, u64) -> Option<u64>,
    memory: Option<MemoryLimit>,
    budget: Option<Budget>,
    out_of_memory: bool,
    /// The node's memory when the request began, if it was out of memory then.
    usage: Usage,
    /// Whether the request adds data on a full node, which only a commit may.
    uses_reserve: bool,
    refused_commits: u64,
    refused_ids: u64,
    /// The error of a write that the request was refused for lack of space.
    lack_of_space: Option<&'static str>,
    guard: GuardState,
    /// The effects of the writes in `tried`. `None` if no prediction is wanted, or once `machine` may differ from the
    /// state that apply will produce.
    signals: Option<Signals>,
    wants_events: bool,
    /// No other write can come between the state on which the trial runs and its commands.
    is_at_end_of_log: bool,
    /// Whether a key's version is recorded after its expiry, as before [`Rule::ScriptsCheckBeforeExpiry`].
    records_after_expiry: bool,
}

/// How far the current script or transaction has come with `XSETTLE ... GUARD`.
enum GuardState {
    NotReached,
    Reached,
    /// The first error since a guard was reached.
    Failed(Refusal),
}

/// The result of a speculative execution: the keys that it touched, and its writes.
#[derive(Default)]
pub struct Tried {
    /// The version of each touched key before the trial.
    seen: BTreeMap<(Database, Key), u64>,
    /// The fingerprints, before the trial, of the databases in which unnamed keys were touched.
    fingerprints: BTreeMap<Database, u64>,
    /// The same for the databases whose keys are left out of `seen`, unless they had expired.
    summarized: BTreeMap<Database, u64>,
    writes: Vec<Op>,
    /// The touched keys of database 0 that have expired, but whose deletion is not in the log yet.
    due: Vec<Key>,
    /// The same for the other databases.
    due_elsewhere: Vec<(Database, Key)>,
    /// The slot of a touched key that the shard did not serve.
    foreign: Option<Slot>,
    lookups: Lookups,
    prediction: Option<Prediction>,
    /// The number of writes that were executed, including repeats after a rollback.
    executed: u64,
}

impl Trial {
    /// Begins with a clone of the machine. All of the trial happens at `now_ms`, or at the last stamp if that is later.
    pub fn new(machine: Machine, now_ms: u64) -> Trial {
        let now_ms = now_ms.max(machine.last_stamp_ms());
        Trial {
            records_after_expiry: !machine.rules.has(Rule::ScriptsCheckBeforeExpiry),
            before: machine.clone(),
            machine,
            now_ms,
            tried: Tried::default(),
            key_bytes: 0,
            level: u32::MAX,
            stream_settings: StreamSettings::default(),
            declines_long: false,
            declined: false,
            access: Access::Load,
            cold_bytes_max: usize::MAX,
            missed: false,
            deliveries: None,
            calendar: |_, _| None,
            memory: None,
            budget: None,
            usage: Usage::default(),
            uses_reserve: false,
            refused_commits: 0,
            refused_ids: 0,
            lack_of_space: None,
            out_of_memory: false,
            guard: GuardState::NotReached,
            signals: None,
            wants_events: false,
            is_at_end_of_log: false,
        }
    }

    /// Records the cluster's format level for the script, which must not use newer commands. The default allows all.
    pub fn at_level(self, level: u32) -> Trial {
        Trial { level, ..self }
    }

    /// Records the settings that the script's stream commands have to carry.
    pub fn with_stream_settings(self, stream_settings: StreamSettings) -> Trial {
        Trial { stream_settings, ..self }
    }

    /// Skips commands that may take milliseconds, for a caller that must not block. See [`Trial::take_declined`].
    pub fn declining_long_commands(self) -> Trial {
        Trial { declines_long: true, ..self }
    }

    /// Enables [`Tried::take_prediction`]. The trial must have the state at the end of the log, and the timestamp of
    /// the batch that gets its commands.
    #[doc(hidden)]
    pub fn predicting(self, wants_events: bool) -> Trial {
        let is_standby = self.machine.is_read_only() || self.machine.has_primary_time();
        Trial { signals: (!is_standby).then(Signals::default), wants_events, is_at_end_of_log: true, ..self }
    }

    /// Records versions as the older rules do, whatever the shard's rules. This is for a planted bug.
    #[doc(hidden)]
    pub fn recording_after_expiry(self) -> Trial {
        Trial { records_after_expiry: true, ..self }
    }

    /// Whether a command was skipped since the last call. If so, the results since then are invalid.
    pub fn take_declined(&mut self) -> bool {
        core::mem::take(&mut self.declined)
    }

    /// Sets how cold entries are read, and the maximum size of a reply that contains any. By default they are
    /// read from disk.
    pub fn with_cold_reads(self, access: Access, cold_bytes_max: usize) -> Trial {
        Trial { access, cold_bytes_max, ..self }
    }

    /// Whether a cold entry was unavailable since the last call. If so, the results since then are invalid.
    pub fn take_missed(&mut self) -> bool {
        core::mem::take(&mut self.missed)
    }

    /// Sets the limits that commands have outside a trial. By default there are none.
    pub fn with_limits(self, deliveries: DeliveryLimits, memory: Option<MemoryLimit>) -> Trial {
        Trial { deliveries: Some(deliveries), memory, ..self }
    }

    /// Sets the node's memory budget, in place of a plain limit. By default there is none.
    #[doc(hidden)]
    pub fn with_budget(self, budget: Option<Budget>) -> Trial {
        Trial { budget, memory: budget.map(|budget| budget.limit(&self.machine)), ..self }
    }

    /// `calendar` returns the first occurrence of a CRON rule after a time.
    pub fn with_calendar(self, calendar: fn(&Cron, u64) -> Option<u64>) -> Trial {
        Trial { calendar, ..self }
    }

    /// The bytes left of `maxmemory`, if that is set.
    pub fn memory_room(&self) -> Option<u64> {
        self.memory.map(|limit| limit.room(&self.machine).unwrap_or(0))
    }

    /// Starts the next script, transaction or command. As in Redis, `maxmemory` is checked once for all of it.
    pub fn begin_request(&mut self) {
        self.guard = GuardState::NotReached;
        (self.uses_reserve, self.lack_of_space) = (false, None);
        let limit = self.budget.map(|budget| budget.limit(&self.machine)).or(self.memory);
        self.out_of_memory = limit.is_some_and(|limit| limit.room(&self.machine).is_none());
        if let Some(budget) = self.budget.filter(|_| self.out_of_memory) {
            self.usage = budget.usage(&self.machine);
        }
    }

    /// Returns whether the request may add data on a full node, because it has reached a guard or `may_guard` later.
    /// [`Trial::end_guarded`] rolls it back unless it turns out to be a commit that fits the reserve.
    #[doc(hidden)]
    pub fn use_reserve(&mut self, may_guard: impl FnOnce() -> bool) -> bool {
        self.uses_reserve = self.uses_reserve || !matches!(self.guard, GuardState::NotReached) || may_guard();
        self.uses_reserve
    }

    /// The number of commits since the last call that did not fit the reserve.
    #[doc(hidden)]
    pub fn take_refused_commits(&mut self) -> u64 {
        core::mem::take(&mut self.refused_commits)
    }

    /// Records that a write of the request was refused for this `shortage`.
    #[doc(hidden)]
    pub fn note_shortage(&mut self, shortage: Shortage) {
        self.refused_ids += u64::from(shortage.concerns_ids());
    }

    /// The number of writes since the last call that were refused because their stream holds too many IDs.
    #[doc(hidden)]
    pub fn take_refused_ids(&mut self) -> u64 {
        core::mem::take(&mut self.refused_ids)
    }

    /// As [`Budget::exceeded_share`], for the next write of the request.
    #[doc(hidden)]
    pub fn exceeded_share(&self, command: &Command) -> Option<Shortage> {
        self.budget?.exceeded_share(command, &self.machine, 0)
    }

    /// Whether `maxmemory` was exceeded when the request began.
    pub fn is_out_of_memory(&self) -> bool {
        self.out_of_memory
    }

    /// Whether the next write of the request must be refused, as by [`MemoryLimit::is_overdrawn_by`] or because of the
    /// bounds on the node's indexes and commits.
    pub fn is_overdrawn_by(&self, command: &Command) -> bool {
        self.memory.is_some_and(|limit| {
            !(self.declines_long && self.machine.is_long_write_on_clone(command))
                && (limit.refuses(command.database(), command.bare(), &self.machine)
                    || self.exceeds_index_limit(command)
                    || self.refuses_notes(command))
        })
    }

    /// Whether `command` is an XSETTLE whose notes do not fit the reserve.
    fn refuses_notes(&self, command: &Command) -> bool {
        command.bare().stores_notes()
            && self.budget.is_some_and(|budget| {
                budget.room(&self.machine).is_none() && !budget.try_commit(command, &mut self.machine.clone())
            })
    }

    /// As [`Budget::refuses_index_growth`], for the next write of the request.
    #[doc(hidden)]
    pub fn exceeds_index_limit(&self, command: &Command) -> bool {
        self.budget.is_some_and(|budget| budget.refuses_index_growth(command, &self.machine))
    }

    fn filled(&mut self, mut reply: Reply, bytes_max: usize) -> Reply {
        if !reply.is_cold() {
            return reply;
        }
        if reply.size().payload_bytes > bytes_max {
            return Reply::too_large();
        }
        match reply.read_cold(self.access) {
            Ok(()) => reply,
            Err(unreadable) => {
                self.missed = true;
                Reply::Error(Refusal::Text(alloc::format!("TRYAGAIN {unreadable}")))
            }
        }
    }

    fn decline(&mut self) -> Reply {
        self.declined = true;
        Reply::Error(Refusal::Text("ERR the command was skipped".into()))
    }

    /// See [`Trial::with_stream_settings`].
    pub fn stream_settings(&self) -> StreamSettings {
        self.stream_settings
    }

    /// See [`Trial::at_level`].
    pub fn level(&self) -> u32 {
        self.level
    }

    /// The time at which the whole trial runs, in Unix milliseconds.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Approximate memory of the copy of the state and of the names of the touched keys.
    pub fn memory_bytes(&self) -> usize {
        self.machine.stats().memory_bytes as usize + self.key_bytes
    }

    /// Applies a command to the trial's state, and returns its reply.
    pub fn write(&mut self, mut command: Command) -> Reply {
        if self.declines_long
            && self.inspect(command.database(), |machine| machine.is_long_write_on_clone(&command))
        {
            return self.decline();
        }
        if self.machine.refuses_as_read_only(&command) {
            self.see(|visit| command.visit(Database::ZERO, visit));
            return Reply::Error(Refusal::read_only());
        }
        command.plan_series(&|cron| (self.calendar)(cron, self.now_ms));
        command.note_memory(&|| self.budget?.error_room(&self.machine));
        let mut bytes_max = self.cold_bytes_max;
        if let Some(limits) = self.deliveries
            && (command.bare().group_read().is_some() || command.bare().is_wrapper())
            && let Cost { deliveries: 1.., mixes_history: false, .. } = command.cost()
        {
            limits.impose(&mut command, &self.machine.stats());
            bytes_max = usize::MAX;
        }
        self.see(|visit| command.visit(Database::ZERO, visit));
        self.tried.lookups += self.machine.source_lookups(command.database(), command.inner());
        let reply = self.apply(&command);
        self.tried.executed += 1;
        if command.guard().is_some() {
            self.reach_guard();
            self.note_reply(&reply);
        }
        if let Some(replacement) = without_luck(&command, &reply) {
            (command, self.signals) = (replacement, None);
        }
        self.tried.writes.push(Op::Command(command));
        self.filled(reply, bytes_max)
    }

    /// Records that a write was refused for lack of space. A later guard then fails, even if the script ignores the
    /// error, so that no job finishes without that write.
    #[doc(hidden)]
    pub fn note_lack_of_space(&mut self, text: &'static str) {
        self.lack_of_space = Some(text);
    }

    /// Records that the request has reached a guard, even if that guard is too malformed to run.
    #[doc(hidden)]
    pub fn reach_guard(&mut self) {
        if matches!(self.guard, GuardState::NotReached) {
            self.refused_commits += u64::from(self.lack_of_space.is_some());
            self.guard = match self.lack_of_space {
                Some(text) => GuardState::Failed(Refusal::Text(text.into())),
                None => GuardState::Reached,
            };
        }
    }

    /// Records the reply to a command or script. After a guard, an error makes [`Trial::end_guarded`] roll back.
    #[doc(hidden)]
    pub fn note_reply(&mut self, reply: &Reply) {
        if let (GuardState::Reached, Reply::Error(refusal)) = (&self.guard, reply) {
            self.guard = GuardState::Failed(refusal.clone());
        }
    }

    /// Ends a script or transaction that began at `mark`. If it has failed after reaching a guard, or may not keep
    /// what it took from the reserve, rolls back all its writes and returns its error.
    #[doc(hidden)]
    pub fn end_guarded(&mut self, mark: usize, is_transaction: bool) -> Option<Refusal> {
        let adds_data = |write: &Command| {
            !write.bare().stores_notes() && (write.cost().needs_memory || write.cost().grows())
        };
        let refusal = match core::mem::replace(&mut self.guard, GuardState::NotReached) {
            GuardState::NotReached if self.uses_reserve && self.writes_since(mark).any(adds_data) => {
                Refusal::Known(Cause::OutOfMemory)
            }
            GuardState::Reached if self.uses_reserve && !self.commit_fits(mark) => {
                self.refused_commits += 1;
                Refusal::Known(Cause::OutOfMemory)
            }
            GuardState::NotReached | GuardState::Reached => return None,
            GuardState::Failed(refusal) if refusal.is_guard_verdict() => Refusal::stale(),
            GuardState::Failed(refusal) if is_transaction && refusal != Refusal::early() => {
                refusal.aborting_exec()
            }
            GuardState::Failed(refusal) => refusal,
        };
        let guards = Vec::from_iter(self.writes_since(mark).filter(|write| write.guard().is_some()).cloned());
        if self.mark() > mark {
            self.undo(mark);
        }
        let is_repeat = self.machine.check_guards(self.now_ms, guards.iter()) == Verdict::Repeat;
        Some(if is_repeat { Refusal::settled() } else { refusal })
    }

    fn commit_fits(&self, mark: usize) -> bool {
        let writes = self.writes_since(mark).map(|write| (write.database(), write));
        !self.out_of_memory
            || self.budget.is_some_and(|budget| budget.allows_commit(self.usage, &self.machine, writes))
    }

    /// Runs a query on the trial's state, and returns its reply.
    pub fn read(&mut self, query: &Query) -> Reply {
        let (database, now_ms) = (query.database(), self.now_ms);
        if self.declines_long && self.inspect(database, |machine| machine.is_long(query)) {
            return self.decline();
        }
        self.see(|visit| query.visit(Database::ZERO, visit));
        let reply = self.inspect(database, |machine| machine.query_as_logged(now_ms, query));
        self.tried.lookups += self.machine.lookups(query, &reply);
        self.filled(reply, self.cold_bytes_max)
    }

    /// The state with all writes of the trial so far.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Runs one element of a transaction.
    pub fn op(&mut self, op: &Op) -> Reply {
        match op {
            Op::Command(command) => self.write(command.clone()),
            Op::Query(query) => self.read(query),
            Op::Answer(answer) => ready(answer),
        }
    }

    /// Whether the conditions hold in the trial's current state.
    pub fn check(&mut self, conditions: &[Condition]) -> bool {
        self.see(|visit| conditions.iter().try_for_each(|condition| visit(condition.touch())));
        conditions.iter().all(|condition| self.machine.holds(condition))
    }

    /// Returns a savepoint for [`Trial::undo`].
    pub fn mark(&self) -> usize {
        self.tried.writes.len()
    }

    /// The writes since [`Trial::mark`].
    pub fn writes_since(&self, mark: usize) -> impl Iterator<Item = &Command> {
        let writes = self.tried.writes.iter().skip(mark);
        writes.filter_map(|op| if let Op::Command(command) = op { Some(command) } else { None })
    }

    /// Rolls back the writes since `mark`. The keys that they touched remain recorded.
    pub fn undo(&mut self, mark: usize) {
        self.machine = self.before.clone();
        self.tried.writes.truncate(mark);
        self.tried.executed += self.tried.writes.len() as u64;
        self.signals = self.signals.take().map(|_| Signals::default());
        self.apply(&Command::ExpireDue { keys: self.tried.due.clone() });
        for (database, key) in self.tried.due_elsewhere.clone() {
            self.expire(database, key);
        }
        for op in core::mem::take(&mut self.tried.writes) {
            if let Op::Command(command) = &op {
                self.apply(command);
            }
            self.tried.writes.push(op);
        }
    }

    /// Returns the lookups since the last call.
    pub fn take_lookups(&mut self) -> Lookups {
        core::mem::take(&mut self.tried.lookups)
    }

    /// Returns the result for the keys touched so far. The trial may continue with other keys, but must not touch
    /// these again unless it [is still predicting](Trial::is_predicting).
    pub fn take(&mut self) -> Tried {
        if self.tried.has_written()
            && let Some(signals) = self.signals.as_mut().map(core::mem::take)
        {
            let before = Versions::of(&core::mem::replace(&mut self.before, self.machine.clone()));
            let (machine, has_events) = (self.machine.clone(), self.wants_events);
            self.tried.prediction = Some(Prediction { before, machine, signals, has_events });
        }
        core::mem::take(&mut self.tried)
    }

    /// Whether the trial's state, including its versions, is exactly the one that apply will reach.
    pub fn is_predicting(&self) -> bool {
        self.signals.is_some()
    }

    /// Calls `read` with `database` selected, which is cheaper than a view of that database.
    fn inspect<R>(&mut self, database: Database, read: impl FnOnce(&Machine) -> R) -> R {
        let before = self.machine.keyspace.select(database);
        let result = read(&self.machine);
        self.machine.keyspace.select(before);
        result
    }

    fn see<'a>(&mut self, touches: impl Fn(Visitor<'a, '_>) -> ControlFlow<Slot>) {
        self.tried.foreign = self.tried.foreign.or_else(|| self.machine.foreign_slot(&touches));
        let mut zero_is_whole = false;
        let _ = touches(&mut |touch| {
            match touch {
                Touch::Key(database, key) => self.see_key(database, key),
                Touch::Whole(database) => zero_is_whole |= database == Database::ZERO,
                // Database 0 gets a fingerprint only if it is stored entirely in this shard.
                Touch::AnyKey(Database::ZERO) if !zero_is_whole => {}
                Touch::AnyKey(database) => {
                    let before = self.before.keyspace.database(database).map_or(0, |keys| keys.fingerprint());
                    self.tried.fingerprints.insert(database, before);
                }
            }
            ControlFlow::Continue(())
        });
    }

    fn see_key(&mut self, database: Database, key: &Key) {
        let is_due = self.machine.is_due_in(database, key, self.now_ms);
        if is_due {
            // Apply expires all keys before the first write, and so assigns versions in another order.
            self.signals = None;
        }
        if self.tried.fingerprints.contains_key(&database) {
            // The database's fingerprint already covers the key. Do not record its version, which a flush or
            // a swap in this trial may have changed.
            if is_due {
                let expire = Command::ExpireDue { keys: vec![key.clone()] }.in_whole_database(database);
                self.apply(&expire);
                self.key_bytes += key.len();
                self.tried.writes.push(Op::Command(expire));
            }
            return;
        }
        // A numbered database belongs to one group of scripts, so one condition can replace those on all of its keys.
        if self.is_at_end_of_log
            && database != Database::ZERO
            && !(is_due && self.before.is_due_in(database, key, self.now_ms))
        {
            let fingerprint = || self.before.keyspace.database(database).map_or(0, |keys| keys.fingerprint());
            self.tried.summarized.entry(database).or_insert_with(fingerprint);
            return;
        }
        let name = (database, key.clone());
        if self.tried.seen.contains_key(&name) {
            return;
        }
        let mut version = self.machine.script_version(database, key, self.now_ms);
        if is_due {
            match database {
                Database::ZERO => self.tried.due.push(key.clone()),
                _ => self.tried.due_elsewhere.push(name.clone()),
            }
            self.expire(database, key.clone());
            if self.records_after_expiry {
                version = self.machine.keyspace.database(database).map_or(0, |keys| keys.state_of(key));
            }
        }
        self.key_bytes += key.len();
        self.tried.seen.insert(name, version);
    }

    fn expire(&mut self, database: Database, key: Key) {
        self.apply(&Command::ExpireDue { keys: vec![key] }.in_database(database));
    }

    fn apply(&mut self, command: &Command) -> Reply {
        let outcome =
            self.machine.apply_telling(Stamp { now_ms: self.now_ms }, command, true, self.wants_events);
        let is_plain = self.tried.foreign.is_none() && !matches!(command.bare(), Command::Transfer(_));
        self.signals.take_if(|signals| !(is_plain && signals.record(outcome.effects)));
        outcome.reply
    }
}

/// Replaces a random command with one that names the members it chose. Otherwise a change to any other key would
/// alter the seed, and so the choice.
fn without_luck(command: &Command, reply: &Reply) -> Option<Command> {
    let Command::EditSet { keys, edit: SetEdit::Pop { .. } } = command.inner() else { return None };
    let replies = if let Reply::Set(members) = reply { &members[..] } else { core::slice::from_ref(reply) };
    let member = |reply: &Reply| if let Reply::Bulk(member) = reply { Some(member.clone()) } else { None };
    let edit = SetEdit::Take { members: replies.iter().filter_map(member).collect() };
    Some(Command::EditSet { keys: keys.clone(), edit }.in_database(command.database()))
}

impl Tried {
    /// Whether something was written.
    pub fn has_written(&self) -> bool {
        !self.writes.is_empty()
    }

    /// Takes the result that applying [`Tried::into_command`] will have, if the trial could predict it. It assumes that
    /// the commands of the trial's earlier results are applied directly before.
    #[doc(hidden)]
    pub fn take_prediction(&mut self) -> Option<Prediction> {
        self.prediction.take()
    }

    /// How many writes the trial has executed.
    #[doc(hidden)]
    pub fn executed_writes(&self) -> u64 {
        self.executed
    }

    /// Whether the result must be committed through [`Tried::into_command`]. Otherwise, expiring [`Tried::due_keys`]
    /// is enough.
    pub fn needs_log_entry(&self) -> bool {
        self.has_written() || !self.due_elsewhere.is_empty()
    }

    /// Whether a change to any key of a database would invalidate the result.
    pub fn depends_on_all_keys(&self) -> bool {
        !self.fingerprints.is_empty()
    }

    /// The slot of a key that had left the shard. The replies that the trial got are then meaningless.
    pub fn foreign_slot(&self) -> Option<Slot> {
        self.foreign
    }

    /// The keys that the trial treated as missing because they had expired. No client may get a reply that depends on
    /// this until their deletion is in the log.
    pub fn due_keys(&self) -> &[Key] {
        &self.due
    }

    /// Returns the command that applies the writes as of `at_ms`, provided that the touched keys are unchanged.
    pub fn into_command(self, at_ms: u64) -> Command {
        let whole = self
            .fingerprints
            .into_iter()
            .chain(self.summarized)
            .map(|(database, was)| Condition::Fingerprint(database, was));
        let (mut seen, mut conditions) = (Vec::new(), Vec::from_iter(whole));
        for ((database, key), state) in self.seen {
            match database {
                Database::ZERO => seen.push((key, state)),
                _ => conditions.push(Condition::State(database, key, state)),
            }
        }
        let script = Command::Script { at_ms, seen, ops: self.writes };
        if conditions.is_empty() {
            script
        } else {
            Command::Checked { conditions, command: Box::new(script) }
        }
    }
}
