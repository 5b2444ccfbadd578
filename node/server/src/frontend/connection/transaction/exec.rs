//! EXEC: turns the queued commands into one request to a shard, and records where each reply will come from.

use super::cross_slot;
use super::guard::GuardCheck;
use super::imports::Imports;
use super::metadata_changes::{self, DeferredChanges};
use crate::frontend::connection::libraries::adapter;
use crate::frontend::connection::monitored::MonitorQueue;
use crate::frontend::connection::pipeline::class::Class;
use crate::frontend::connection::pipeline::deferred::{Started, covers_all_nodes};
use crate::frontend::connection::pipeline::finish::{ABORTED, Finish, ReplySource, aborted_for_memory};
use crate::frontend::connection::pipeline::request::ShardRequest;
use crate::frontend::connection::prepare::databases::cross_slot_error;
use crate::frontend::connection::prepare::permissions;
use crate::frontend::connection::reach::one_shard;
use crate::frontend::connection::routing::{follower_reads, scripts};
use crate::frontend::connection::subscriptions;
use crate::handlers::cluster::Caller;
use crate::handlers::{all_nodes, client, dispatch, info};
use crate::node::Node;
use crate::routing::router::Access;
use crate::session::{Origin, Queued, Session, Transaction};
use bytes::Bytes;
use std::sync::Arc;
use weir_command::request::client::ClientCall;
use weir_command::table::DENYOOM;
use weir_command::{Control, error};
use weir_script::{Exec, Reach, Runnable, Step};
use weir_shard::memory::reply_limit;
use weir_stream::{Command, Database, Op, Reply, ReplyMeter, Slot, key_slot};

/// A longer transaction is prepared off the runtime's threads, because that may take milliseconds.
const EXEC_INLINE_COMMANDS_MAX: usize = 4096;

/// How the connection executes a transaction.
pub(crate) struct Plan {
    pub(crate) target: Target,
    /// Turns the target's reply into EXEC's reply.
    pub(crate) finish: Finish,
    /// Later commands must wait for EXEC, because it changes a field set, a setting or the selected database.
    pub(crate) runs_alone: bool,
}

/// Where a transaction runs.
#[expect(
    clippy::large_enum_variant,
    reason = "it is never stored, and a box would cost an allocation per EXEC"
)]
pub(crate) enum Target {
    /// On the shard of `slot`, as one request of size `bytes`.
    Shard { slot: Option<Slot>, request: ShardRequest, bytes: usize },
    /// On this node, because no command needs a shard.
    Local(Class),
}

/// Whether planning `transaction` could stall the runtime's thread.
pub(crate) fn is_long(transaction: &Transaction) -> bool {
    transaction.queued.len() > EXEC_INLINE_COMMANDS_MAX
}

/// Plans `transaction`, and clears the session's watched keys. `out_of_memory` is the result of EXEC's memory check.
///
/// # Errors
/// The reply to EXEC, if the transaction is aborted without asking a shard.
pub(crate) fn plan(
    node: &Arc<Node>,
    session: &mut Session,
    monitor: &mut MonitorQueue,
    transaction: Transaction,
    out_of_memory: bool,
) -> Result<Plan, Reply> {
    let watched_slot = session.watched_slot();
    let watched = std::mem::take(&mut session.watched);
    let conditions = std::mem::take(&mut session.watched_elsewhere);
    let slots_differ = transaction.slot.is_some_and(|slot| watched_slot.is_some_and(|other| other != slot));
    let crosses = (transaction.crosses_slots || slots_differ) && !one_shard(node, session);
    if crosses && !watched.is_empty() {
        let slot = watched.first().map(|(key, _)| key_slot(key));
        let (request, crossed) = cross_slot::check_watched(session, watched, transaction.broken);
        let target = Target::Shard { slot, request, bytes: 0 };
        return Ok(Plan { target, finish: Finish::Crossed(Box::new(crossed)), runs_alone: false });
    }
    if crosses {
        return Err(cross_slot_error(session, transaction.database.is_some() || !conditions.is_empty()));
    }
    if transaction.queued.iter().any(|(_, origin)| origin.row.is(DENYOOM)) && out_of_memory {
        return Err(aborted_for_memory());
    }
    if transaction.broken {
        return Err(error(ABORTED));
    }
    metadata_changes::check(&transaction)?;
    let guard = GuardCheck::new(&transaction)?;

    let slot = transaction.slot.or(watched_slot).or_else(|| slot_for_scripts(node, &transaction));
    let bytes_max = node.settings.client_query_buffer_limit.size();
    let mut builder = Builder {
        slot,
        out_of_memory,
        database: session.database,
        steps: Vec::from_iter((!conditions.is_empty()).then_some(Step::Check(conditions))),
        imports: Imports::new(session.fieldsets.clone(), transaction.bytes, bytes_max),
        changes: DeferredChanges::default(),
        local_replies: ReplyMeter::new(reply_limit(node.settings.client_output_buffer_limit.size())),
    };
    let mut sources = Vec::with_capacity(transaction.queued.len());
    for (queued, origin) in transaction.queued {
        sources.push(builder.add(node, session, monitor, queued, &origin));
    }

    let Builder { mut steps, imports, changes, .. } = builder;
    steps.extend(guard.finish(&sources)?);
    let target = if slot.is_some() {
        Target::Shard {
            slot,
            request: shard_request(node, session, watched, steps, slot),
            bytes: imports.bytes,
        }
    } else if sources.iter().any(|source| matches!(source, ReplySource::Then(_))) {
        // A later PUBLISH must not overtake one in the transaction.
        Target::Local(Class::Alone)
    } else {
        Target::Local(Class::Local)
    };
    let runs_alone = imports.prepares || changes.has_deferred() || transaction.database.is_some();
    Ok(Plan { target, finish: Finish::Merged(sources), runs_alone })
}

/// Goes through the queued commands in order, and collects the steps for the shard.
struct Builder {
    slot: Option<Slot>,
    out_of_memory: bool,
    /// The database that is selected at this point of the transaction.
    database: Database,
    steps: Vec<Step>,
    imports: Imports,
    changes: DeferredChanges,
    /// Limits the total size of the replies that this node produces itself.
    local_replies: ReplyMeter,
}

impl Builder {
    /// Adds the next queued command, and returns where its reply will come from.
    fn add(
        &mut self,
        node: &Arc<Node>,
        session: &mut Session,
        monitor: &mut MonitorQueue,
        queued: Queued,
        origin: &Origin,
    ) -> ReplySource {
        if let Err(refused) = permissions::recheck_queued(node, session, origin) {
            return ReplySource::Known(refused);
        }
        let database = self.database;
        let selected =
            if let Queued::Control(Control::Select(selected)) = &queued { *selected } else { database };
        monitor.add_queued(origin, selected);
        match self.imports.resolve(queued, origin) {
            Queued::Op(op) => {
                self.steps.push(Step::Op(op.in_database(database)));
                adapter(&session.client, origin.row).map_or(ReplySource::Logged, ReplySource::Adapted)
            }
            Queued::Script(mut call) => {
                let job = self.changes.resolve(&mut call.text).and_then(|()| {
                    scripts::invocation(node, session, *call, self.slot, database, self.out_of_memory)
                });
                match job {
                    Ok(job) => {
                        monitor.record_script(node, &job);
                        self.steps.push(Step::Script(job));
                        ReplySource::Logged
                    }
                    Err(refused) => ReplySource::Known(refused),
                }
            }
            Queued::Late(late) => {
                self.steps.push(Step::Op(Op::Query(late.query.clone().in_database(database))));
                ReplySource::Late(late)
            }
            Queued::Ready(reply) => ReplySource::Known(reply),
            Queued::Control(call) => self.add_control(node, session, call),
        }
    }

    /// Adds a command that this node handles itself. It runs now, unless it must not take effect in an aborted transaction or
    /// has to wait for other nodes.
    fn add_control(&mut self, node: &Arc<Node>, session: &mut Session, call: Control) -> ReplySource {
        match call {
            Control::PubSub(_) | Control::Ping(_) | Control::Fieldset(_) => run_after_commit(call),
            call if self.changes.defers(session, &call) => self.changes.defer(call),
            call if covers_all_nodes(session, &call) => run_after_commit(call),
            Control::Client(ClientCall::List(filter)) if node.clients.any_forwarded() => {
                ReplySource::Then(Box::new(move |node, _| {
                    Started::Deferred(client::list_later(node, filter))
                }))
            }
            Control::Select(selected) => {
                self.database = selected;
                ReplySource::Then(Box::new(move |_, session| {
                    session.select(selected);
                    Started::Ready(Reply::Ok)
                }))
            }
            _ if self.local_replies.is_exceeded() => ReplySource::Known(Reply::too_large()),
            call => {
                let reply = run_now(node, session, call);
                self.local_replies.add(reply.size().memory_bytes());
                ReplySource::Known(reply)
            }
        }
    }
}

fn run_now(node: &Arc<Node>, session: &mut Session, call: Control) -> Reply {
    match dispatch::now(node, session, call) {
        Ok(reply) => reply,
        Err(Control::Info(sections)) => {
            let caller = Caller::of(&node.config, &session.client);
            Reply::text(info::info_for(node, &sections, session.forwards, caller))
        }
        Err(_) => error("ERR this command is not supported inside a transaction"),
    }
}

/// Postpones `call` until the transaction's log entry is applied. This includes PING, whose reply depends on the
/// subscriptions that earlier commands of the transaction make.
fn run_after_commit(call: Control) -> ReplySource {
    ReplySource::Then(Box::new(move |node, session| match call {
        call if covers_all_nodes(session, &call) => Started::Deferred(all_nodes::start(node, session, call)),
        Control::PubSub(call) => subscriptions::run(node, session, call),
        Control::Ping(text) if let Some(pong) = subscriptions::pong(session, text.as_ref()) => {
            Started::Ready(pong)
        }
        other => Started::Ready(dispatch::now(node, session, other).unwrap_or(Reply::None)),
    }))
}

/// The slot for a transaction that has scripts and no keys: preferably one of a shard that this node leads. Returns `None` if
/// it has no scripts, and so needs no shard.
fn slot_for_scripts(node: &Node, transaction: &Transaction) -> Option<Slot> {
    let has_scripts = transaction.queued.iter().any(|(queued, _)| matches!(queued, Queued::Script(_)));
    let here = || {
        node.shards.led().iter().find_map(|shard| Some(shard.machine(|m| m.owned_ranges()).first()?.first))
    };
    has_scripts.then(|| here().unwrap_or(Slot(0)))
}

/// Builds the request for the shard. It is a single log entry, unless it has scripts to run first or a follower serves it.
fn shard_request(
    node: &Node,
    session: &Session,
    watched: Vec<(Bytes, u64)>,
    steps: Vec<Step>,
    slot: Option<Slot>,
) -> ShardRequest {
    let access = follower_reads::exec_access(node, session, &watched, &steps, slot);
    if access == Access::FollowerRead || steps.iter().any(|step| matches!(step, Step::Script(_))) {
        let reach = match slot {
            Some(slot) if !one_shard(node, session) => slot.into(),
            _ => Reach::Shard,
        };
        return ShardRequest::Script(Runnable::Exec(Arc::new(Exec { watched, steps, reach })), access);
    }
    let (mut ops, mut conditions) = (Vec::<Op>::with_capacity(steps.len()), Vec::new());
    for step in steps {
        match step {
            Step::Op(op) => ops.push(op),
            Step::Check(watched) => conditions = watched,
            Step::Script(_) => {}
        }
    }
    let command = match watched.is_empty() {
        true => Command::Exec(ops),
        false => Command::ExecWatched { watched, ops },
    };
    match conditions.is_empty() {
        true => ShardRequest::Write(command, None),
        false => ShardRequest::Write(Command::Checked { conditions, command: Box::new(command) }, None),
    }
}
