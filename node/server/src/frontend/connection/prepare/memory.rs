//! Checks commands against this node's `maxmemory`.
//!
//! The local state lacks the connection's writes in flight, and on a follower also some acknowledged writes. Any of them may
//! free memory, so a command is refused only after they have been applied on this node.
//!
//! A script is as likely to drain a queue as to add data, so scripts spend only a small share of the time on that wait.
//! They always wait if they follow a write command of their connection, or if their flags would have them refused.
//!
//! A guarded transaction is not checked here. It may use the reserve, which only its leader accounts for.

use super::Prepared;
use crate::frontend::connection::pipeline::Pipeline;
use crate::frontend::connection::pipeline::class::Class;
use crate::frontend::connection::transaction::has_scripts;
use crate::node::Node;
use crate::session::{Queued, Session};
use tokio::sync::oneshot::{self, error::TryRecvError};
use weir_command::request::scripts::ScriptCall;
use weir_command::table::{DENYOOM, Row, WRITE};
use weir_command::{Control, Request};
use weir_env::time::{Duration, Instant};
use weir_shard::ShardHandle;
use weir_stream::{Command, Element, Op, Slot};

/// Above `maxmemory`, a connection's scripts spend at most `1 / SCRIPT_WAIT_RATIO` of the time waiting for earlier writes.
const SCRIPT_WAIT_RATIO: u32 = 20;
/// How much waiting is allowed in one burst, before [`SCRIPT_WAIT_RATIO`] applies.
const SCRIPT_WAIT_BURST: Duration = Duration::from_millis(150);

/// Whether a command needs memory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    No,
    /// The command runs scripts that can write, and may add or remove data.
    Unknown,
    Yes,
}

/// The state of one connection's `maxmemory` checks.
#[derive(Default)]
pub(crate) struct MemoryCheck {
    /// The command that was checked last may need memory, and the node is above `maxmemory`.
    is_exceeded: bool,
    /// The value of [`Pipeline::started_count`] when all local followers were last asked to catch up. They need not be asked
    /// again until the connection starts another command or receives input.
    caught_up_at: Option<u64>,
    /// The connection has started a write command since the followers were last asked to catch up.
    has_written: bool,
    /// The connection has taken or settled jobs, so any of its transactions may still get a guard.
    is_worker: bool,
    /// Completes when the followers have caught up.
    catching_up: Option<oneshot::Receiver<()>>,
    /// When the script that is currently held began to wait.
    script_held_at: Option<Instant>,
    /// The time at which the earlier waits of scripts no longer exceed the share that [`SCRIPT_WAIT_RATIO`] allows.
    script_waits_paid_at: Option<Instant>,
}

impl MemoryCheck {
    /// Makes the next check catch up again. New input may follow writes that the client has made on another connection.
    pub(crate) fn expire(&mut self) {
        self.caught_up_at = None;
    }

    /// Whether the command that was checked last may need memory while the node is above `maxmemory`.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.is_exceeded
    }

    /// Whether `maxmemory` rejects the command that has just been checked.
    pub(crate) fn rejects(&self, row: &Row) -> bool {
        row.is(DENYOOM) && self.is_exceeded
    }

    /// Checks the memory for a command that is about to start. Returns `true` if it has to be held and checked again.
    pub(crate) fn must_wait(
        &mut self,
        node: &Node,
        session: &Session,
        pipeline: &Pipeline,
        command: &Prepared,
    ) -> bool {
        let need = need_of(session, command);
        self.is_worker |= matches!(command.row.name, "xtake" | "xsettle");
        self.is_exceeded = need != Need::No
            && node.shards.out_of_memory(&node.settings)
            && !self.may_be_commit(node, session, command);
        if need != Need::Unknown {
            return self.awaits_earlier_writes(node, session, pipeline, command);
        }
        if self.is_exceeded && !self.may_hold_script() && !is_refused_by_flags(node, session, command) {
            return false;
        }
        let is_held = self.awaits_earlier_writes(node, session, pipeline, command);
        self.note_script(is_held);
        is_held
    }

    /// Whether `command` belongs to a transaction that has a guard, or may get one before EXEC.
    fn may_be_commit(&self, node: &Node, session: &Session, command: &Prepared) -> bool {
        let may_guard = |queued: &Queued| match queued {
            Queued::Op(op) => op.is_guard(),
            Queued::Script(call) => call.text.source(node).is_ok_and(|source| source.may_guard()),
            _ => false,
        };
        let is_queued = session.transaction.is_some() && command.row.name != "exec";
        self.is_worker && is_queued || session.queued().any(|(queued, _)| may_guard(queued))
    }

    /// Records a request that is about to start, if it has a write command.
    pub(crate) fn note_write(&mut self, session: &Session, request: &Request) {
        let mut queued = session.queued();
        self.has_written |= match request {
            Request::Write(..) => true,
            Request::Control(Control::Exec) => queued.any(|(_, origin)| origin.row.is(WRITE)),
            Request::Control(control) => matches!(control, Control::Flush | Control::FlushDb),
            _ => false,
        };
    }

    /// Whether `command` must wait until this node has applied earlier writes, which could change the outcome of its
    /// memory check. That matters above `maxmemory`, and for a SORT with patterns whose size is estimated on a local
    /// follower. Asks the local followers to catch up if necessary.
    fn awaits_earlier_writes(
        &mut self,
        node: &Node,
        session: &Session,
        pipeline: &Pipeline,
        command: &Prepared,
    ) -> bool {
        let sorted_at = pattern_sort_slot(node, session, command).and_then(|slot| follower_of(node, slot));
        if !self.is_exceeded && sorted_at.is_none() {
            if self.catching_up.take().is_some() {
                self.expire();
            }
            return false;
        }
        if pipeline.class() != Class::Idle {
            return true;
        }
        if let Some(catching_up) = &mut self.catching_up {
            if catching_up.try_recv() == Err(TryRecvError::Empty) {
                return true;
            }
            self.catching_up = None;
            return false;
        }
        if self.caught_up_at == Some(pipeline.started_count()) {
            return false;
        }
        let followers = if self.is_exceeded { node.router.followers() } else { Vec::from_iter(sorted_at) };
        self.caught_up_at = self.is_exceeded.then_some(pipeline.started_count());
        self.has_written &= !self.is_exceeded;
        if followers.is_empty() {
            return false;
        }
        self.start_catching_up(node, session, followers);
        true
    }

    fn start_catching_up(&mut self, node: &Node, session: &Session, followers: Vec<ShardHandle>) {
        let (done, catching_up) = oneshot::channel();
        let (router, client) = (node.router.clone(), session.client.clone());
        let task = async move {
            router.catch_up(followers).await;
            let _ = done.send(());
            client.wake();
        };
        node.env.spawn.spawn("memory check", Box::pin(task));
        self.catching_up = Some(catching_up);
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

/// Whether `command` has a script whose flags forbid it to run above `maxmemory`. Starting it early would only make it fail.
fn is_refused_by_flags(node: &Node, session: &Session, command: &Prepared) -> bool {
    let needs_memory = |call: &ScriptCall| call.text.source(node).is_ok_and(|source| source.needs_memory());
    let mut queued = session.queued();
    match &command.request {
        Request::Script(call) => needs_memory(call),
        _ => queued.any(|(queued, _)| matches!(queued, Queued::Script(call) if needs_memory(call))),
    }
}

fn need_of(session: &Session, command: &Prepared) -> Need {
    let mut queued = session.queued();
    match &command.request {
        _ if command.row.is(DENYOOM) => Need::Yes,
        Request::Script(call) if !call.read_only => Need::Unknown,
        Request::Control(Control::Exec) if queued.any(|(_, origin)| origin.row.is(DENYOOM)) => Need::Yes,
        Request::Control(Control::Exec) if has_scripts(session) => Need::Unknown,
        _ => Need::No,
    }
}

/// Whether a SORT in `command` would store too much for this node's follower. The leader checks only its own limit.
pub(crate) fn overdraws_follower(node: &Node, session: &Session, slot: Slot, command: &Command) -> bool {
    checks_for_follower(node, session)
        && sorts_by_pattern(command)
        && follower_of(node, slot).is_some_and(|shard| weir_env::in_place(|| shard.is_overdrawn_by(command)))
}

/// The slot of `command`, if [`overdraws_follower`] will estimate its size.
fn pattern_sort_slot(node: &Node, session: &Session, command: &Prepared) -> Option<Slot> {
    match &command.request {
        _ if !checks_for_follower(node, session) => None,
        Request::Write(write, _) if sorts_by_pattern(write) => command.slot,
        Request::Control(Control::Exec) => {
            let transaction = session.transaction.as_ref()?;
            let sorts =
                |queued: &Queued| matches!(queued, Queued::Op(Op::Command(write)) if sorts_by_pattern(write));
            transaction.slot.filter(|_| transaction.queued.iter().any(|(queued, _)| sorts(queued)))
        }
        _ => None,
    }
}

/// Whether writes are checked against this node's followers. Only a connection that forwards, as on the plain port,
/// accepts writes for a shard that this node does not lead.
fn checks_for_follower(node: &Node, session: &Session) -> bool {
    session.forwards && node.settings.maxmemory.on()
}

/// This node's replica of the shard of `slot`, unless it is the leader.
fn follower_of(node: &Node, slot: Slot) -> Option<ShardHandle> {
    let id = node.topology.view().shard_of(slot)?.id;
    node.shards.get(id).filter(|shard| !shard.serving())
}

/// Whether `command` has a SORT STORE that copies the values of other keys, which can be of any size.
fn sorts_by_pattern(command: &Command) -> bool {
    let mut sorts = false;
    command.walk(&mut |element, _| {
        sorts |= matches!(element, Element::Command(Command::Sort { sort, .. }) if sort.copies_values());
    });
    sorts
}
