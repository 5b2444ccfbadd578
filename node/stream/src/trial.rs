//! Commands tried on a copy of the state: what a script does before anybody knows whether it will count.
//!
//! A trial remembers how the keys that it touched were. [`Command::Script`] repeats its writes at the same time if they
//! still are like that, so every reply that the script got is the true one.

use crate::machine::{Machine, ready};
use crate::unit::Unit;
use crate::{Command, Key, Op, Query, Reply, SetEdit, Slot, Stamp};
use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;

/// See the module.
pub struct Trial {
    /// As it was at first, to go back to.
    before: Machine,
    machine: Machine,
    now_ms: u64,
    tried: Tried,
    /// Total length of the keys that were touched.
    key_bytes: usize,
    level: u32,
}

/// What was tried for some keys.
#[derive(Default)]
pub struct Tried {
    /// Touched keys as they were before.
    seen: BTreeMap<Key, u64>,
    writes: Vec<Op>,
    /// Touched keys that were due, and whose end is not in the log yet.
    due: Vec<Key>,
    /// The slot of a touched key that the shard did not serve.
    foreign: Option<Slot>,
}

impl Trial {
    /// Begins with a clone of the machine. All of the trial happens at `now_ms`, or at the last stamp if that is later.
    pub fn new(machine: Machine, now_ms: u64) -> Trial {
        let now_ms = now_ms.max(machine.last_stamp_ms());
        Trial {
            before: machine.clone(),
            machine,
            now_ms,
            tried: Tried::default(),
            key_bytes: 0,
            level: u32::MAX,
        }
    }

    /// Records the cluster's format level for the script, which must not use newer commands. The default allows all.
    pub fn at_level(self, level: u32) -> Trial {
        Trial { level, ..self }
    }

    /// See [`Trial::at_level`].
    pub fn level(&self) -> u32 {
        self.level
    }

    /// The one time of the trial, Unix milliseconds.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Approximate memory of the copy of the state and of the names of the touched keys.
    pub fn memory_bytes(&self) -> usize {
        self.machine.stats().memory_bytes as usize + self.key_bytes
    }

    /// What the command answers after all that was tried before.
    pub fn write(&mut self, command: Command) -> Reply {
        self.see(command.keys());
        let reply = self.apply(&command);
        self.tried.writes.push(Op::Command(without_luck(command, &reply)));
        reply
    }

    /// What the query answers after all that was tried before.
    pub fn read(&mut self, query: &Query) -> Reply {
        self.see(query.keys());
        self.machine.query_as_logged(self.now_ms, query)
    }

    /// An element of a transaction.
    pub fn op(&mut self, op: &Op) -> Reply {
        match op {
            Op::Command(command) => self.write(command.clone()),
            Op::Query(query) => self.read(query),
            Op::Answer(answer) => ready(answer),
        }
    }

    /// To go back to with [`Trial::undo`].
    pub fn mark(&self) -> usize {
        self.tried.writes.len()
    }

    /// Takes back what was tried since. What was seen stays seen.
    pub fn undo(&mut self, mark: usize) {
        self.machine = self.before.clone();
        self.tried.writes.truncate(mark);
        self.apply(&Command::ExpireDue { keys: self.tried.due.clone() });
        for op in core::mem::take(&mut self.tried.writes) {
            if let Op::Command(command) = &op {
                self.apply(command);
            }
            self.tried.writes.push(op);
        }
    }

    /// Ends the trial for these keys. It may go on with others, and must not come back to the same.
    pub fn take(&mut self) -> Tried {
        core::mem::take(&mut self.tried)
    }

    fn see<'a>(&mut self, keys: impl Iterator<Item = &'a Key>) {
        for key in keys {
            if self.tried.seen.contains_key(key) {
                continue;
            }
            if self.machine.is_due(key, self.now_ms) {
                self.tried.due.push(key.clone());
                self.apply(&Command::ExpireDue { keys: vec![key.clone()] });
            }
            self.tried.foreign = self.tried.foreign.or_else(|| self.machine.foreign_slot([key].into_iter()));
            self.key_bytes += key.len();
            self.tried.seen.insert(key.clone(), self.machine.keyspace.state_of(key));
        }
    }

    fn apply(&mut self, command: &Command) -> Reply {
        self.machine.apply(Stamp { now_ms: self.now_ms }, command, true).reply
    }
}

/// The command with what it drew in the place of the draw: changes of other keys would turn the luck.
fn without_luck(command: Command, reply: &Reply) -> Command {
    let Command::EditSet { keys, edit: SetEdit::Pop { .. } } = command else { return command };
    let replies = if let Reply::Set(members) = reply { &members[..] } else { core::slice::from_ref(reply) };
    let member = |reply: &Reply| if let Reply::Bulk(member) = reply { Some(member.clone()) } else { None };
    Command::EditSet { keys, edit: SetEdit::Take { members: replies.iter().filter_map(member).collect() } }
}

impl Tried {
    /// Whether something was written.
    pub fn has_written(&self) -> bool {
        !self.writes.is_empty()
    }

    /// The slot of a key that had left the shard. The replies that the trial got are then meaningless.
    pub fn foreign_slot(&self) -> Option<Slot> {
        self.foreign
    }

    /// Keys that were taken for gone since they are due. Nobody may be told so before that is in the log.
    pub fn due_keys(&self) -> &[Key] {
        &self.due
    }

    /// Makes it count, as if it were `at_ms`, if the keys are still as they were.
    pub fn into_command(self, at_ms: u64) -> Command {
        Command::Script { at_ms, seen: self.seen.into_iter().collect(), ops: self.writes }
    }
}

impl Machine {
    pub(crate) fn script(
        &mut self,
        unit: &mut Unit,
        at_ms: u64,
        seen: &[(Key, u64)],
        writes: &[Op],
    ) -> Reply {
        if seen.iter().any(|(key, state)| self.keyspace.state_of(key) != *state) {
            return Reply::NilArray;
        }
        // The replies are known: the script has had them.
        let (now_ms, want_reply) = (unit.now_ms, unit.want_reply);
        (unit.now_ms, unit.want_reply) = (at_ms, false);
        self.exec(unit, writes);
        (unit.now_ms, unit.want_reply) = (now_ms, want_reply);
        Reply::Ok
    }
}
