//! Decides what happens to each received command.
//!
//! [`Connection::receive`] checks and parses it, [`Connection::start_or_hold`] waits until it may overlap the commands in
//! flight, and [`Connection::start`] passes it to a shard or to a handler on this node.

use super::Connection;
use super::libraries::adapter;
use super::pipeline::class::Class;
use super::pipeline::deferred::covers_all_nodes;
use super::pipeline::in_flight::{Done, Finish, ShardRequest, Stage, redirected};
use super::prepare::Prepared;
use super::subscriptions::pong;
use crate::handlers::cluster::Caller;
use crate::handlers::{all_nodes, client, dispatch};
use crate::routing::redirect::NO_LEADER;
use bytes::Bytes;
use weir_command::errors::OUT_OF_MEMORY;
use weir_command::request::acl::AclCall;
use weir_command::request::client::{ClientCall, ReplyMode};
use weir_command::request::pubsub::PubSubCall;
use weir_command::request::weir::WeirCall;
use weir_command::table::{Row, WRITE};
use weir_command::{Block, Control, Request, error, table};
use weir_env::time::Instant;
use weir_shard::Park;
use weir_stream::{Reply, Slot};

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
        self.advance_caching(name);
        let (row, slot) = match self.admit(found, &args) {
            Ok(admitted) => admitted,
            Err(reply) => {
                self.break_transaction();
                self.answer(name, reply);
                return self.reject();
            }
        };
        if self.must_queue(row) {
            return self.queue_or_hold(Prepared::for_queue(row, args, slot));
        }
        if self.session.is_tool && name == "select" {
            self.start_forwarding();
        }
        // Redis parses a command while it runs it, so MONITOR also shows one with invalid arguments.
        let monitored = self.is_monitored(row).then(|| args.clone());
        match self.prepare(row, args, slot) {
            Ok(command) => self.start_or_hold(command),
            Err(reply) => {
                if let Some(args) = monitored {
                    self.show_in_turn(row, &args);
                }
                self.answer(name, reply);
            }
        }
    }

    /// Starts `command`, or holds it back for the connection's loop to try again.
    pub(super) fn start_or_hold(&mut self, command: Prepared) {
        if self.must_queue(command.row) {
            return self.queue_or_hold(command);
        }
        if self.session.client.is_dismissed() && !is_about_connection(&command.request) {
            return self.refuse_while_dismissed(&command);
        }
        let exec_must_wait = command.row.name == "exec"
            && self.class != Class::Idle
            && (self.has_crossed() || self.has_scripts() || self.may_exec_on_follower());
        let class = command.class(self.node.config.command_part_max);
        if (class.may_join(self.class)
            || self.may_pipeline(command.row, &command.request, class, command.slot))
            && !exec_must_wait
            && !self.is_paused(&command)
            && !self.awaits_scripts(&command.request)
            && !self.awaits_memory(&command)
        {
            self.start_seen(command);
        } else {
            self.held = Some(command);
        }
    }

    /// A dismissed connection closes once nothing is in flight. If its new commands waited for a leader, that of a
    /// busy client never would.
    fn refuse_while_dismissed(&mut self, command: &Prepared) {
        if matches!(command.request, Request::Control(Control::Exec)) {
            self.end_transaction();
        }
        self.node.metrics.cluster_down.inc();
        self.answer(command.row.name, redirected(&NO_LEADER, &self.session.client));
        self.reject();
    }

    /// Adds `command` to the open transaction, or holds it back until its memory check has a result.
    fn queue_or_hold(&mut self, command: Prepared) {
        if self.awaits_memory(&command) {
            self.held = Some(command);
            return;
        }
        let Prepared { row, args, slot, .. } = command;
        let name = row.name.split_once('|').map_or(row.name, |(container, _)| container);
        let reply = self.queue(row, args, slot);
        self.answer(name, reply);
    }

    /// Whether CLIENT PAUSE delays `command`. Commands that can end the pause are exempt.
    fn is_paused(&self, command: &Prepared) -> bool {
        if matches!(command.row.name, "client|pause" | "client|unpause") {
            return false;
        }
        let is_write = |row: &Row| row.is(WRITE) || matches!(row.name, "publish" | "spublish");
        let queued = || {
            self.session.transaction.iter().flat_map(|t| &t.queued).any(|(_, origin)| is_write(origin.row))
        };
        let writes = is_write(command.row) || command.row.name == "exec" && queued();
        self.node.pause.holds(writes, || self.node.env.clock.mono())
    }

    /// Passes `command` to the code that executes it.
    pub(super) fn start(&mut self, command: Prepared) {
        let Prepared { row, request, slot, bytes, late, origin, args: _ } = command;
        if self.lacks_memory(row) {
            return self.answer(row.name, error(OUT_OF_MEMORY));
        }
        self.note_write(&request);
        match request {
            Request::Ready(reply) => self.answer(row.name, reply),
            Request::Write(_, Some(_)) | Request::Read(_, Some(_)) if !self.may_block() => {
                self.answer(row.name, error("ERR too many blocked clients (blocked-clients-max)"))
            }
            Request::Write(command, block) => {
                let write = ShardRequest::Write(command.in_database(self.database()), self.park(block));
                self.submit(row, slot, write, bytes, None);
                self.remember(origin);
            }
            Request::Read(query, block) => {
                let access = self.read_access(row, late.is_some());
                let read = ShardRequest::Read(query.in_database(self.database()), access, self.park(block));
                let adapted = adapter(&self.session.client, row).map(Finish::Adapted);
                self.submit(row, slot, read, bytes, late.map(Finish::Late).or(adapted));
                self.remember(origin);
            }
            Request::Script(call) => self.script(row, *call, slot, bytes),
            Request::Control(control) => self.start_control(row, control, slot),
        }
    }

    /// Starts a command that the connection or the node handles itself.
    fn start_control(&mut self, row: &'static Row, control: Control, slot: Option<Slot>) {
        match control {
            Control::Multi => self.multi(row),
            Control::Discard => self.discard(row),
            Control::Exec => self.exec(row),
            call if covers_all_nodes(&self.session, &call) => {
                let reply = all_nodes::start(&self.node, &mut self.session, call);
                self.defer(row.name, reply, Class::Alone);
            }
            Control::Client(ClientCall::List(filter)) if self.node.clients.any_forwarded() => {
                self.defer(row.name, client::list_later(&self.node, filter), Class::Alone);
            }
            Control::Weir(WeirCall::Streams(query)) => {
                let reply = self.node.lister.clone().list(self.session.user.clone(), *query);
                self.defer(row.name, Box::pin(reply), Class::Alone);
            }
            Control::PubSub(call) => self.pubsub(row, call, slot),
            Control::Ping(text) if let Some(pong) = pong(&self.session, text.as_ref()) => {
                self.answer(row.name, pong)
            }
            Control::Client(ClientCall::Reply(mode)) => {
                self.session.takes_silence();
                self.session.set_reply_mode(mode);
                if mode == ReplyMode::On {
                    self.answer(row.name, Reply::Ok);
                }
            }
            call => match dispatch::now(&self.node, &mut self.session, call) {
                Ok(reply) => self.answer(row.name, reply),
                Err(call) => self.start_async(row, call),
            },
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
        let handler = dispatch::later(self.node.clone(), control, self.session.written.clone(), kind, caller);
        let stage = Stage::Future(Box::pin(async move {
            let (reply, written_more) = handler.await;
            Done { written_more, ..Done::reply(reply) }
        }));
        self.push(row.name, stage, Class::Alone, blocks, None);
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

/// The first word of an HTTP request or of its header. A web page can make a browser send one here, with commands
/// in its body, so the connection ends before they are read (Redis does the same).
fn is_http(word: &[u8]) -> bool {
    word.eq_ignore_ascii_case(b"post") || word.eq_ignore_ascii_case(b"host:")
}
