//! Checks commands against this node's `maxmemory`.
//!
//! The local state lacks the connection's writes in flight, and on a follower also some acknowledged writes. Any of them may
//! free memory, so a command is refused only after they have been applied on this node.
//!
//! A script is as likely to drain a queue as to add data, so it should not wait for the scripts before it. Its leader checks
//! `maxmemory` anyway, on a state that includes their writes. This node relies on that check if it implies its own.
//!
//! A guarded transaction is not checked here. It may use the reserve, which only its leader accounts for.
//!
//! On the cluster port, only the node that serves the declared keys replies OOM. A cluster client does not look for another node after
//! that error, and a lagging follower may be full while the leader has room.

use crate::frontend::connection::input::Input;
use crate::frontend::connection::pipeline::Pipeline;
use crate::frontend::connection::pipeline::class::Class;
use crate::frontend::connection::pipeline::prepared::Prepared;
use crate::frontend::connection::reach::one_shard;
use crate::frontend::connection::transaction_state::has_scripts;
use crate::node::Node;
use crate::routing::router::Access;
use crate::session::{Queued, Session};
use bytes::Bytes;
use tokio::sync::oneshot::{self, error::TryRecvError};
use weir_cluster::ShardId;
use weir_cluster::functions::ALLOW_OOM;
use weir_command::table::{DENYOOM, Row};
use weir_command::{Control, Request};
use weir_shard::ShardHandle;
use weir_stream::{Command, Element, Op, Slot};

/// Which check keeps a command within this node's `maxmemory`.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Check {
    /// None is needed here: the node has room, the command needs none, or another node's check is at least as strict.
    #[default]
    Passed,
    /// The node is above the limit, and checks the script when it runs it as the leader.
    AtLocalLeader,
    /// The node is above the limit, and the command may not add data.
    Exceeded,
    /// The node is above the limit, and knows no leader for the command, which adds data.
    Leaderless,
}

/// A wait until local followers have applied all acknowledged writes.
struct CatchUp {
    /// The shard of the only follower that was asked, or `None` if all were.
    only: Option<ShardId>,
    /// It covers the commands within this much input. Later ones may follow writes on another connection.
    received_bytes: u64,
    /// It is valid while [`Pipeline::started_count`] has this value.
    started_count: u64,
    done: oneshot::Receiver<()>,
}

/// The state of one connection's `maxmemory` checks.
#[derive(Default)]
pub(crate) struct MemoryCheck {
    /// The result for the command that was checked last.
    check: Check,
    /// The connection has taken or settled jobs, so any of its transactions may still get a guard.
    is_worker: bool,
    /// The latest catch-up, which may have finished.
    catch_up: Option<CatchUp>,
}

impl MemoryCheck {
    /// Whether the command that was checked last may not add data, because the node is above `maxmemory`.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.check == Check::Exceeded
    }

    /// Whether the command that was checked last gets CLUSTERDOWN. If it waited for a leader, this node might become that
    /// leader and run it unchecked.
    pub(crate) fn is_leaderless(&self) -> bool {
        self.check == Check::Leaderless
    }

    /// Whether `maxmemory` rejects the command that has just been checked.
    pub(crate) fn rejects(&self, row: &Row) -> bool {
        row.is(DENYOOM) && self.is_exceeded()
    }

    /// Checks the memory for a command that is about to start. Returns `true` if it has to be held and checked again.
    ///
    /// It is held while this node lacks earlier writes that could change the result. That matters above `maxmemory`, and for
    /// a SORT with patterns whose size is estimated on a local follower.
    pub(crate) fn must_wait(
        &mut self,
        node: &Node,
        session: &Session,
        input: &Input,
        pipeline: &Pipeline,
        command: &Prepared,
    ) -> bool {
        // This comes first, so that the memory is measured after the catch-up has finished.
        let is_catching_up =
            self.catch_up.as_mut().is_some_and(|latest| latest.done.try_recv() == Err(TryRecvError::Empty));
        self.is_worker |= matches!(command.row.name, "xtake" | "xsettle");
        let is_full = may_need_memory(session, command)
            && node.shards.out_of_memory(&node.settings)
            && !self.may_be_commit(node, session, command)
            && !may_repeat_jobs(node, session, command);
        if is_full && let Some(check) = check_for_other_leader(node, session, command) {
            self.check = check;
            return false;
        }
        self.check = if is_full { check_on_full_node(node, session, command) } else { Check::Passed };

        let mut sorted_at = None;
        if self.check == Check::Passed {
            sorted_at = pattern_sort_slot(node, session, command).and_then(|slot| follower_of(node, slot));
            if sorted_at.is_none() {
                return false;
            }
        }
        if self.check != Check::AtLocalLeader && pipeline.class() != Class::Idle {
            return true;
        }
        let (only, started_count) = (sorted_at.as_ref().map(ShardHandle::id), pipeline.started_count());
        if let Some(latest) = &self.catch_up
            && (latest.only.is_none() || latest.only == only)
            && latest.started_count == started_count
            && latest.received_bytes >= input.decoded_bytes()
        {
            return is_catching_up;
        }
        let followers = sorted_at.map_or_else(|| node.router.followers(), |shard| vec![shard]);
        if followers.is_empty() {
            return false;
        }
        let done = start_catching_up(node, session, followers);
        self.catch_up = Some(CatchUp { only, received_bytes: input.received_bytes(), started_count, done });
        true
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

    /// Records that the script that was checked last has started. At a local leader it writes nothing that a local follower
    /// has to apply, so the next command can share its catch-up.
    pub(crate) fn note_script(&mut self, pipeline: &Pipeline) {
        if self.check == Check::AtLocalLeader
            && let Some(latest) = &mut self.catch_up
        {
            latest.started_count = pipeline.started_count();
        }
    }
}

/// Lets `followers` catch up in a task, which then completes the receiver and wakes the connection.
fn start_catching_up(node: &Node, session: &Session, followers: Vec<ShardHandle>) -> oneshot::Receiver<()> {
    let (done, catching_up) = oneshot::channel();
    let (router, client) = (node.router.clone(), session.client.clone());
    let task = async move {
        let began = weir_env::time::Instant::now();
        router.catch_up(followers).await;
        client.patience.note_wait(began);
        let _ = done.send(());
        client.wake();
    };
    node.env.spawn.spawn("memory check", Box::pin(task));
    catching_up
}

fn may_need_memory(session: &Session, command: &Prepared) -> bool {
    match &command.request {
        _ if command.row.is(DENYOOM) => true,
        Request::Script(call) => !call.read_only,
        Request::Control(Control::Exec) => {
            has_scripts(session) || session.queued().any(|(_, origin)| origin.row.is(DENYOOM))
        }
        _ => false,
    }
}

/// Whether `command` submits only known jobs, and so stores nothing. If this node has no replica that could tell, it would
/// not store them either, and their leader decides.
fn may_repeat_jobs(node: &Node, session: &Session, command: &Prepared) -> bool {
    let database = session.current_database();
    let may_repeat = |row: &Row, args: &[Bytes]| {
        let ("xsubmit", [_, key, _, id, ..]) = (row.name, args) else { return false };
        let shard = node.topology.view().shard_of(database.slot_of(key)).map(|shard| shard.id);
        let replica = shard.and_then(|shard| node.shards.get(shard));
        replica.is_none_or(|replica| replica.machine(|machine| machine.knows_job(database, key, id)))
    };
    match command.request {
        Request::Control(Control::Exec) => {
            session.queued().all(|(_, origin)| may_repeat(origin.row, &origin.args))
        }
        _ => may_repeat(command.row, &command.args),
    }
}

/// The check for a command on the cluster port of a full node that does not lead its slot.
fn check_for_other_leader(node: &Node, session: &Session, command: &Prepared) -> Option<Check> {
    let is_exec = matches!(command.request, Request::Control(Control::Exec));
    let slot = if is_exec { session.transaction.as_ref()?.slot } else { command.slot };
    let slot = slot.filter(|_| !session.forwards)?;
    if let Some(route) = node.router.route_now(slot, Access::Write) {
        return route.is_err().then_some(Check::Passed);
    }
    let shard = node.topology.view().shard_of(slot).and_then(|shard| node.shards.get(shard.id));
    let adds_data = match &command.request {
        Request::Script(call) => call.text.source(node).is_ok_and(|source| source.needs_memory()),
        _ if is_exec => session.queued().any(|(_, origin)| origin.row.is(DENYOOM)),
        _ => true,
    };
    (adds_data && !shard.is_some_and(|shard| shard.serving())).then_some(Check::Leaderless)
}

/// The check for a command that may need memory, while this node is above `maxmemory`.
fn check_on_full_node(node: &Node, session: &Session, command: &Prepared) -> Check {
    let Request::Script(call) = &command.request else { return Check::Exceeded };
    match call.text.source(node) {
        Ok(source) if source.no_writes || source.has_flag(ALLOW_OOM) => Check::Passed,
        Ok(source) if !source.needs_memory() => {
            let slot = if one_shard(node, session) { Some(Slot(0)) } else { command.slot };
            slot.and_then(|slot| check_by_leader(node, slot)).unwrap_or(Check::Exceeded)
        }
        _ => Check::Exceeded,
    }
}

/// Leaves the check of a script to the leader of `slot`, if that node is full whenever this one is. Another node must then
/// hold all of this node's shards under a limit that is no higher. It lets its own followers catch up.
fn check_by_leader(node: &Node, slot: Slot) -> Option<Check> {
    let view = node.topology.view();
    let id = view.shard_of(slot)?.id;
    if node.shards.get(id).is_some_and(|shard| shard.serving()) {
        return Some(Check::AtLocalLeader);
    }
    let leader = view.live_leader(id)?.number;
    let (_, report) = view.peers_memory().find(|(peer, _)| *peer == leader)?;
    let is_as_strict = (1..=node.settings.maxmemory.get() as u64).contains(&report.maxmemory)
        && node.shards.all().iter().all(|shard| report.replicas.contains_key(&shard.id()));
    is_as_strict.then_some(Check::Passed)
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
