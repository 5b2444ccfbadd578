//! Checks commands against this node's `maxmemory`.
//!
//! The local state lacks the connection's writes in flight, and on a follower also some acknowledged writes. Any of them may
//! free memory, so a command is refused only after they have been applied here. A script may just as well drain a queue as
//! add data, so scripts wait for that only a small share of the time, unless they follow a write command of their
//! connection or would be refused as a whole.

use super::Prepared;
use crate::frontend::connection::Connection;
use crate::frontend::connection::pipeline::class::Class;
use crate::session::Queued;
use tokio::sync::oneshot::{self, error::TryRecvError};
use weir_command::request::scripts::ScriptCall;
use weir_command::table::{DENYOOM, Row, WRITE};
use weir_command::{Control, Request};
use weir_env::time::{Duration, Instant};
use weir_shard::ShardHandle;
use weir_stream::{Command, Element, Op, Slot};

/// Above the limit, a connection's scripts wait for at most one part of the time in this many...
const SCRIPT_WAIT_RATIO: u32 = 20;
/// ... apart from a burst of this length.
const SCRIPT_WAIT_BURST: Duration = Duration::from_millis(150);

/// Whether a command needs memory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    No,
    /// It runs scripts that can write.
    Unknown,
    Yes,
}

/// What a connection knows about the node's memory.
#[derive(Default)]
pub(crate) struct MemoryCheck {
    /// The result for the command that is about to be started or queued.
    pub(crate) is_exceeded: bool,
    /// All followers were told to catch up after the connection's last input and its last write.
    is_current: bool,
    /// The connection has started a write command since they were last told to.
    has_written: bool,
    /// Completes when they have.
    catching_up: Option<oneshot::Receiver<()>>,
    /// Since when a script has been held.
    script_held_at: Option<Instant>,
    /// When the waits of earlier scripts will be within [`SCRIPT_WAIT_RATIO`].
    script_waits_paid_at: Option<Instant>,
}

impl MemoryCheck {
    /// The next command may come after writes that the local replicas have not applied.
    pub(crate) fn expire(&mut self) {
        self.is_current = false;
    }

    fn may_hold_script(&self) -> bool {
        let limit = Instant::now() + SCRIPT_WAIT_BURST * SCRIPT_WAIT_RATIO;
        self.has_written
            || self.script_held_at.is_some()
            || self.script_waits_paid_at.is_none_or(|at| at <= limit)
    }

    fn note_script(&mut self, is_held: bool) {
        if is_held {
            self.script_held_at.get_or_insert_with(Instant::now);
        } else if let Some(since) = self.script_held_at.take() {
            let from = self.script_waits_paid_at.map_or(since, |at| at.max(since));
            self.script_waits_paid_at = Some(from + since.elapsed() * SCRIPT_WAIT_RATIO);
        }
    }
}

impl Connection {
    /// Whether `maxmemory` rejects the command that has just been checked.
    pub(crate) fn lacks_memory(&self, row: &Row) -> bool {
        row.is(DENYOOM) && self.memory.is_exceeded
    }

    /// Checks the memory for a command that is about to start. Returns `true` if it has to be held and checked again.
    pub(in crate::frontend::connection) fn awaits_memory(&mut self, command: &Prepared) -> bool {
        let need = self.need_of(command);
        self.memory.is_exceeded = need != Need::No && self.node.shards.out_of_memory(&self.node.settings);
        if need != Need::Unknown {
            return self.awaits_earlier_writes(command);
        }
        if self.memory.is_exceeded && !self.memory.may_hold_script() && !self.is_refused_whole(command) {
            return false;
        }
        let is_held = self.awaits_earlier_writes(command);
        self.memory.note_script(is_held);
        is_held
    }

    /// Records a request that is about to start, if it has a write command.
    pub(in crate::frontend::connection) fn note_write(&mut self, request: &Request) {
        let mut queued = self.session.transaction.iter().flat_map(|transaction| &transaction.queued);
        self.memory.has_written |= match request {
            Request::Write(..) => true,
            Request::Control(Control::Exec) => queued.any(|(_, origin)| origin.row.is(WRITE)),
            Request::Control(control) => matches!(control, Control::Flush | Control::FlushDb),
            _ => false,
        };
    }

    /// Whether `command` has a script whose flags keep it from running above the limit. Starting it early gains nothing.
    fn is_refused_whole(&self, command: &Prepared) -> bool {
        let needs_memory =
            |call: &ScriptCall| call.text.source(&self.node).is_ok_and(|source| source.needs_memory());
        let mut queued = self.session.transaction.iter().flat_map(|transaction| &transaction.queued);
        match &command.request {
            Request::Script(call) => needs_memory(call),
            _ => queued.any(|(queued, _)| matches!(queued, Queued::Script(call) if needs_memory(call))),
        }
    }

    fn need_of(&self, command: &Prepared) -> Need {
        let mut queued = self.session.transaction.iter().flat_map(|transaction| &transaction.queued);
        match &command.request {
            _ if command.row.is(DENYOOM) => Need::Yes,
            Request::Script(call) if !call.read_only => Need::Unknown,
            Request::Control(Control::Exec) if queued.any(|(_, origin)| origin.row.is(DENYOOM)) => Need::Yes,
            Request::Control(Control::Exec) if self.has_scripts() => Need::Unknown,
            _ => Need::No,
        }
    }

    /// Whether the local state may still lack writes that change the result for `command`.
    fn awaits_earlier_writes(&mut self, command: &Prepared) -> bool {
        let sorted_at = self.pattern_sort_slot(command).and_then(|slot| self.follower_of(slot));
        if !self.memory.is_exceeded && sorted_at.is_none() {
            if self.memory.catching_up.take().is_some() {
                self.memory.expire();
            }
            return false;
        }
        if self.class != Class::Idle {
            return true;
        }
        if let Some(catching_up) = &mut self.memory.catching_up {
            if catching_up.try_recv() == Err(TryRecvError::Empty) {
                return true;
            }
            self.memory.catching_up = None;
            return false;
        }
        let followers = match self.memory.is_exceeded {
            _ if self.memory.is_current => return false,
            true => self.node.router.followers(),
            false => Vec::from_iter(sorted_at),
        };
        self.memory.is_current = self.memory.is_exceeded;
        self.memory.has_written &= !self.memory.is_current;
        if followers.is_empty() {
            return false;
        }
        self.start_catching_up(followers);
        true
    }

    /// Whether a SORT in `command` would store too much for this node's follower. The leader checks only its own limit.
    pub(crate) fn overdraws_follower(&self, slot: Slot, command: &Command) -> bool {
        self.checks_for_follower()
            && sorts_by_pattern(command)
            && self
                .follower_of(slot)
                .is_some_and(|shard| weir_env::in_place(|| shard.is_overdrawn_by(command)))
    }

    fn start_catching_up(&mut self, followers: Vec<ShardHandle>) {
        let (done, catching_up) = oneshot::channel();
        let (router, client) = (self.node.router.clone(), self.session.client.clone());
        let task = async move {
            router.catch_up(followers).await;
            let _ = done.send(());
            client.wake();
        };
        self.node.env.spawn.spawn("memory check", Box::pin(task));
        self.memory.catching_up = Some(catching_up);
    }

    /// The slot of `command`, if [`Connection::overdraws_follower`] will estimate its size.
    fn pattern_sort_slot(&self, command: &Prepared) -> Option<Slot> {
        match &command.request {
            _ if !self.checks_for_follower() => None,
            Request::Write(write, _) if sorts_by_pattern(write) => command.slot,
            Request::Control(Control::Exec) => {
                let transaction = self.session.transaction.as_ref()?;
                let sorts = |queued: &Queued| matches!(queued, Queued::Op(Op::Command(write)) if sorts_by_pattern(write));
                transaction.slot.filter(|_| transaction.queued.iter().any(|(queued, _)| sorts(queued)))
            }
            _ => None,
        }
    }

    /// Only the plain port accepts writes for a shard that this node follows.
    fn checks_for_follower(&self) -> bool {
        self.lane.is_some() && self.node.settings.maxmemory.on()
    }

    fn follower_of(&self, slot: Slot) -> Option<ShardHandle> {
        let id = self.node.topology.view().shard_of(slot)?.id;
        self.node.shards.get(id).filter(|shard| !shard.serving())
    }
}

/// Whether `command` has a SORT STORE that copies the values of other keys, which can be of any size.
fn sorts_by_pattern(command: &Command) -> bool {
    let mut sorts = false;
    command.walk(&mut |element, _| {
        sorts |= matches!(element, Element::Command(Command::Sort { sort, .. }) if sort.copies_values());
    });
    sorts
}
