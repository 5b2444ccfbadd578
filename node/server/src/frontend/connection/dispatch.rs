//! Decides what happens to each received command.
//!
//! [`Connection::receive`] checks and parses it, [`Connection::start_or_hold`] waits until it may overlap the commands in
//! flight, and [`Connection::start`] passes it to a shard or to a handler on this node.

use super::libraries::adapter;
use super::monitored::is_monitored;
use super::pipeline::class::Class;
use super::pipeline::deferred::{Started, covers_all_nodes};
use super::pipeline::finish::Finish;
use super::pipeline::in_flight::{CallInfo, Stage};
use super::pipeline::order::is_ordered;
use super::pipeline::outcome::{Done, redirect_reply};
use super::pipeline::prepared::Prepared;
use super::pipeline::request::ShardRequest;
use super::prepare;
use super::routing::follower_reads;
use super::transaction::exec::{self, Target};
use super::transaction::{cross_slot, queue};
use super::{Connection, transaction_state};
use super::{OUTPUT_PAUSE_BYTES, caching, subscriptions};
use crate::handlers::cluster::Caller;
use crate::handlers::{all_nodes, client, dispatch, sessions};
use crate::node::Node;
use crate::routing::forward::lane::failures::BEHIND_FAILED_WRITE;
use crate::routing::redirect::NO_LEADER;
use crate::routing::router::Access;
use crate::session::{Session, Transaction};
use bytes::Bytes;
use weir_command::errors::{OUT_OF_MEMORY, UNKNOWN};
use weir_command::request::acl::AclCall;
use weir_command::request::client::{ClientCall, ReplyMode};
use weir_command::request::pubsub::PubSubCall;
use weir_command::request::weir::WeirCall;
use weir_command::table::{Row, WRITE};
use weir_command::{Block, Control, Request, error, table};
use weir_env::time::Instant;
use weir_env::{BoxFuture, in_place};
use weir_shard::Park;
use weir_stream::{Command, Reply, Slot};

impl Connection {
    /// Handles one decoded command: rejects it, queues it in a transaction, starts it or holds it back.
    pub(super) fn receive(&mut self, args: Vec<Bytes>) {
        if is_http(&args[0]) {
            tracing::warn!(client = %self.session.client.addr, "closing client connection: received HTTP on a RESP port");
            self.session.closing = true;
            return;
        }
        let found = table::find(&args[0]);
        let name = found.map_or("unknown", |row| row.name);
        caching::advance(&mut self.session, name);
        let (row, slot) = match prepare::admit(&self.node, &mut self.session, found, &args) {
            Ok(admitted) => admitted,
            Err(reply) => {
                transaction_state::mark_broken(&mut self.session);
                return self.reject(name, reply);
            }
        };
        if queue::must_queue(&self.session, row) {
            return self.queue_or_hold(Prepared::for_queue(row, args, slot));
        }
        // Weir's own tools must reach every database, even if the cluster has no plain port.
        if self.session.is_tool && name == "select" {
            self.start_forwarding();
        }
        // Redis parses a command while it runs it, so MONITOR also shows one with invalid arguments.
        let monitored = is_monitored(&self.node, row).then(|| args.clone());
        match prepare::prepare(&self.node, &mut self.session, row, args, slot) {
            Ok(command) => self.start_or_hold(command),
            Err(reply) => {
                if let Some(args) = monitored {
                    self.monitor.show_in_turn(&self.node, &self.session, row, &args);
                }
                self.reply(name, reply);
            }
        }
    }

    /// Starts `command`, or holds it back for the connection's loop to try again.
    pub(super) fn start_or_hold(&mut self, command: Prepared) {
        if queue::must_queue(&self.session, command.row) {
            return self.queue_or_hold(command);
        }
        if self.session.client.is_dismissed() && !is_about_connection(&command.request) {
            // If new commands waited for a leader, the connection of a busy client would never close.
            return self.refuse_without_leader(&command);
        }
        if matches!(command.request, Request::Write(_, Some(_)))
            && !self.takers.admit(&self.node, &self.session.client)
        {
            return;
        }
        if self.input.is_behind_failed_write() && is_ordered(&self.node, &self.session, &command) {
            return self.refuse_behind_failed_write(&command);
        }
        if self.may_overlap(&command)
            && !is_paused(&self.node, &self.session, &command)
            && !self.script_lookup.must_wait(&self.node, &self.session, &command.request)
            && !self.memory.must_wait(&self.node, &self.session, &self.input, &self.pipeline, &command)
        {
            if self.memory.is_leaderless() {
                return self.refuse_without_leader(&command);
            }
            self.start_observed(command);
        } else if let Some(first_try) = self.without_blocking(&command) {
            self.start_observed(first_try);
            self.pipeline.set_alone();
            self.blocking_take = Some(Box::new(command));
        } else {
            self.held = Some(command);
        }
    }

    /// If `command` is a blocking XTAKE that waits only for earlier writes, returns its non-blocking form. That can share
    /// their log entry, so a worker settles and takes in one round of replication.
    fn without_blocking(&self, command: &Prepared) -> Option<Prepared> {
        let Prepared {
            row,
            request:
                Request::Write(
                    take @ (Command::Xtake(_)
                    | Command::XtakeWithin { .. }
                    | Command::XtakeWithRetries { .. }),
                    Some(_),
                ),
            args,
            ..
        } = command
        else {
            return None;
        };
        // MONITOR and CLIENT REPLY SKIP must see the command only once.
        let may_join = self.pipeline.class() == Class::Writes
            && !is_paused(&self.node, &self.session, command)
            && !is_monitored(&self.node, row)
            && !self.session.skips_next_reply();
        may_join.then(|| Prepared {
            request: Request::Write(take.clone(), None),
            late: None,
            origin: None,
            args: args.clone(),
            ..*command
        })
    }

    /// Whether `command` may start before the commands in flight have finished.
    fn may_overlap(&self, command: &Prepared) -> bool {
        let Self { node, session, pipeline, .. } = self;
        let exec_must_wait = command.row.name == "exec"
            && pipeline.class() != Class::Idle
            && (cross_slot::must_check_watched(session)
                || transaction_state::has_scripts(session)
                || follower_reads::may_exec_on_follower(session));
        let class = command.class(node.config.command_part_max);
        (class.may_join(pipeline.class()) || pipeline.may_mix(node, session, command, class))
            && !exec_must_wait
            && !pipeline.could_overtake(node, session, command)
    }

    /// Refuses a command that had to take effect after a write that has failed. EXEC also ends its transaction.
    fn refuse_behind_failed_write(&mut self, command: &Prepared) {
        if matches!(command.request, Request::Control(Control::Exec)) {
            transaction_state::end(&mut self.session);
            self.session.unwatch();
        }
        self.reject(command.row.name, error(BEHIND_FAILED_WRITE));
    }

    /// Replies CLUSTERDOWN without waiting for a leader. EXEC also ends its transaction.
    fn refuse_without_leader(&mut self, command: &Prepared) {
        if matches!(command.request, Request::Control(Control::Exec)) {
            transaction_state::end(&mut self.session);
            self.session.unwatch();
        }
        self.node.metrics.cluster_down.inc();
        self.reject(command.row.name, redirect_reply(&NO_LEADER, &self.session.client));
    }

    /// Refuses a command beyond `blocked-clients-max`. A cluster client is sent to the slot's leader instead, which may have room.
    fn refuse_blocking(&mut self, row: &Row, slot: Option<Slot>) {
        let route = slot
            .filter(|_| !self.session.forwards)
            .and_then(|slot| self.node.router.route_now(slot, Access::Write));
        let reply = match route {
            Some(Err(redirect)) => redirect_reply(&redirect, &self.session.client),
            _ => error("BUSY too many blocked clients (blocked-clients-max)"),
        };
        self.reply(row.name, reply);
    }

    /// Adds `command` to the open transaction, or holds it back until its memory check has a result.
    fn queue_or_hold(&mut self, command: Prepared) {
        if self.memory.must_wait(&self.node, &self.session, &self.input, &self.pipeline, &command) {
            self.held = Some(command);
            return;
        }
        let Prepared { row, args, slot, .. } = command;
        let name = row.name.split_once('|').map_or(row.name, |(container, _)| container);
        let lacks_memory = self.memory.rejects(row);
        let reply = queue::add(&self.node, &mut self.session, row, args, slot, lacks_memory);
        self.reply(name, reply);
    }

    /// Starts a command, shows it to MONITOR and keeps its arguments for SLOWLOG.
    fn start_observed(&mut self, mut command: Prepared) {
        let (row, args) = (command.row, std::mem::take(&mut command.args));
        let before = self.pipeline.len();
        if is_monitored(&self.node, row) {
            self.start_monitored(command, &args);
        } else {
            self.start(command);
        }
        if self.pipeline.len() > before
            && let Some(info) = self.pipeline.last_info()
        {
            (info.row, info.args) = (Some(row), args);
        }
    }

    /// Starts `command` and passes it to MONITOR, which shows a transaction or script only once it has finished.
    fn start_monitored(&mut self, command: Prepared, args: &[Bytes]) {
        let row = command.row;
        if matches!(command.request, Request::Control(Control::Exec) | Request::Script(_)) {
            self.monitor.begin_collecting(self.session.database, row, args);
            self.start(command);
            self.monitor.end_collecting(self.pipeline.last_info());
        } else if self.memory.rejects(row) {
            self.start(command);
        } else {
            // The command starts first, because SELECT is shown with the database that it selects.
            self.start(command);
            self.monitor.show_in_turn(&self.node, &self.session, row, args);
        }
    }

    /// Passes `command` to the code that executes it.
    fn start(&mut self, command: Prepared) {
        let Prepared { row, request, slot, bytes, late, origin, args: _ } = command;
        if self.memory.rejects(row) {
            return self.reply(row.name, error(OUT_OF_MEMORY));
        }
        match request {
            Request::Ready(reply) => self.reply(row.name, reply),
            Request::Write(_, Some(_)) | Request::Read(_, Some(_)) if !self.may_block() => {
                self.refuse_blocking(row, slot)
            }
            Request::Write(command, block) => {
                let command = command.in_database(self.session.current_database());
                self.submit(row, slot, ShardRequest::Write(command, self.park(block)), bytes, None);
                self.pipeline.keep_origin(origin);
            }
            Request::Read(query, block) => {
                let access = follower_reads::read_access(&self.session, row, late.is_some());
                let query = query.in_database(self.session.current_database());
                let read = ShardRequest::Read(query, access, self.park(block));
                let adapted = adapter(&self.session.client, row).map(Finish::Adapted);
                self.submit(row, slot, read, bytes, late.map(Finish::Late).or(adapted));
                self.pipeline.keep_origin(origin);
            }
            Request::Script(call) => self.submit_script(row, *call, slot, bytes),
            Request::Control(control) => self.start_control(row, control, slot),
        }
    }

    /// Starts a command that the connection or the node handles itself.
    fn start_control(&mut self, row: &'static Row, control: Control, slot: Option<Slot>) {
        match control {
            Control::Multi => {
                let reply = transaction_state::multi(&mut self.session);
                self.reply(row.name, reply);
            }
            Control::Discard => {
                let reply = transaction_state::discard(&mut self.session);
                self.reply(row.name, reply);
            }
            Control::Exec => match transaction_state::end(&mut self.session) {
                None => self.reply(row.name, error("ERR EXEC without MULTI")),
                Some(long) if exec::is_long(&long) => in_place(|| self.start_exec(row, long)),
                Some(transaction) => self.start_exec(row, transaction),
            },
            call if covers_all_nodes(&self.session, &call) => {
                let reply = all_nodes::start(&self.node, &mut self.session, call);
                self.defer(row.name, reply, Class::Alone);
            }
            Control::Client(ClientCall::List(filter)) if self.node.clients.any_forwarded() => {
                self.defer(row.name, client::list_later(&self.node, filter), Class::Alone);
            }
            Control::Client(ClientCall::Revoke { session, slot }) => {
                let reply = sessions::start_revoke(&self.node, &self.session, session, slot);
                self.defer(row.name, reply, Class::Local);
            }
            Control::Weir(WeirCall::Streams(query)) => {
                let reply = self.node.lister.clone().list(self.session.user.clone(), *query);
                self.defer(row.name, Box::pin(reply), Class::Alone);
            }
            Control::PubSub(call) => match subscriptions::start(&self.node, &mut self.session, call, slot) {
                Started::Ready(reply) => self.reply(row.name, reply),
                Started::Deferred(reply) => self.defer(row.name, reply, Class::Publishes),
            },
            Control::Ping(text) if let Some(pong) = subscriptions::pong(&self.session, text.as_ref()) => {
                self.reply(row.name, pong)
            }
            Control::Client(ClientCall::Reply(mode)) => {
                self.session.takes_silence();
                self.session.set_reply_mode(mode);
                if mode == ReplyMode::On {
                    self.reply(row.name, Reply::Ok);
                }
            }
            call => match dispatch::now(&self.node, &mut self.session, call) {
                Ok(reply) => self.reply(row.name, reply),
                Err(call) => self.start_async(row, call),
            },
        }
    }

    /// Starts the transaction that EXEC has just ended.
    fn start_exec(&mut self, row: &'static Row, transaction: Transaction) {
        let out_of_memory = self.memory.is_exceeded();
        let plan =
            match exec::plan(&self.node, &mut self.session, &mut self.monitor, transaction, out_of_memory) {
                Ok(plan) => plan,
                Err(reply) => return self.reply(row.name, reply),
            };
        let finish = Some(plan.finish);
        match plan.target {
            Target::Shard { slot, request, bytes } => self.submit(row, slot, request, bytes, finish),
            Target::Local(class) => {
                self.push(row.name, Stage::Ready(Reply::Array(Vec::new())), class, finish)
            }
        }
        if plan.runs_alone {
            self.pipeline.set_alone();
        }
    }

    /// Starts a handler that cannot reply at once. Later commands wait for it.
    fn start_async(&mut self, row: &'static Row, control: Control) {
        let blocks = matches!(control, Control::Wait { .. } | Control::WaitAof { .. } | Control::Observe(_));
        match &control {
            // A client that deletes its own user is disconnected only after the reply.
            Control::Acl(AclCall::DelUser(names)) if names.contains(&self.session.user.name) => {
                self.session.closing = true;
                self.session.client.update(|state| state.leaving = true);
            }
            Control::Wait { .. } | Control::WaitAof { .. } => {
                self.session.written.follow_migrations(&self.node.topology.map());
            }
            _ => {}
        }
        let kind = self.session.client.kind;
        let caller = Caller::of(&self.node.config, &self.session.client);
        let (written, binding) = (self.session.written.clone(), self.session.client.binding());
        let handler = dispatch::later(self.node.clone(), control, written, kind, caller, binding);
        let stage = Stage::Future(Box::pin(async move {
            let (reply, written_more) = handler.await;
            let is_failed_write = row.is(WRITE) && reply == error(UNKNOWN);
            Done { written_more, is_failed_write, ..Done::reply(reply) }
        }));
        let info = CallInfo::start(&self.node, &mut self.session, row.name, blocks);
        self.pipeline.push(stage, Class::Alone, info);
    }

    /// Adds a non-blocking command to the pipeline. `name` selects its metrics, and `finish` post-processes its reply.
    pub(super) fn push(&mut self, name: &'static str, stage: Stage, class: Class, finish: Option<Finish>) {
        let info = CallInfo { finish, ..CallInfo::start(&self.node, &mut self.session, name, false) };
        self.pipeline.push(stage, class, info);
    }

    /// Queues a reply that is already known, after the commands in flight.
    pub(super) fn reply(&mut self, name: &'static str, reply: Reply) {
        // A pipeline must not pile up large replies before the first one is encoded.
        let large = reply.size().memory_bytes() > OUTPUT_PAUSE_BYTES;
        self.push(name, Stage::Ready(reply), if large { Class::Alone } else { Class::Local }, None);
    }

    /// Queues an error reply, and counts the command as rejected instead of failed.
    fn reject(&mut self, name: &'static str, reply: Reply) {
        self.reply(name, reply);
        if let Some(info) = self.pipeline.last_info() {
            info.rejected = true;
        }
    }

    /// Queues a reply that is not known yet. `class` decides which commands may start meanwhile.
    fn defer(&mut self, name: &'static str, reply: BoxFuture<'static, Reply>, class: Class) {
        self.push(name, Stage::Future(Box::pin(async move { Done::reply(reply.await) })), class, None);
    }

    fn may_block(&self) -> bool {
        self.node.metrics.clients_blocked.get() < self.node.config.blocked_clients_max as u64
    }

    /// Converts a blocking command's timeout to a deadline.
    fn park(&self, block: Option<Block>) -> Option<Park> {
        let deadline = block?.0.and_then(|timeout| Instant::now().checked_add(timeout));
        Some(Park { deadline, client: self.session.client.id })
    }
}

/// Whether CLIENT PAUSE delays `command`. Commands that can end the pause are exempt.
fn is_paused(node: &Node, session: &Session, command: &Prepared) -> bool {
    if matches!(command.row.name, "client|pause" | "client|unpause") {
        return false;
    }
    let is_write = |row: &Row| row.is(WRITE) || matches!(row.name, "publish" | "spublish");
    let queued = || session.queued().any(|(_, origin)| is_write(origin.row));
    let writes = is_write(command.row) || command.row.name == "exec" && queued();
    node.pause.holds(writes, || node.env.clock.mono())
}

/// Whether `request` concerns only the state of its connection, and so waits for no other node.
fn is_about_connection(request: &Request) -> bool {
    match request {
        Request::Ready(_) => true,
        Request::Control(Control::PubSub(call)) => {
            matches!(call, PubSubCall::Subscribe(..) | PubSubCall::Unsubscribe(..))
        }
        Request::Control(control) => matches!(
            control,
            Control::Ping(_)
                | Control::Hello { .. }
                | Control::Auth { .. }
                | Control::Select(_)
                | Control::Multi
                | Control::Discard
                | Control::Unwatch
                | Control::Reset
                | Control::Quit
        ),
        Request::Write(..) | Request::Read(..) | Request::Script(_) => false,
    }
}

/// Whether `word` starts an HTTP request or its Host header. A web page can make a browser send a request to this port with
/// commands in its body, so the connection closes before it reads them. Redis does the same.
fn is_http(word: &[u8]) -> bool {
    word.eq_ignore_ascii_case(b"post") || word.eq_ignore_ascii_case(b"host:")
}
