//! From one received command to a call in flight.

use super::Connection;
use super::pipeline::class::Class;
use super::pipeline::deferred::{Started, covers_all_nodes};
use super::pipeline::in_flight::{
    About, Done, Finish, InFlight, Place, ShardRequest, Stage, aborted_for_memory, redirected, send,
};
use super::prepare::databases::{not_in_transaction, slot_without_keys};
use super::subscriptions::{afterwards, pong};
use super::transaction::imports::{self, Imports};
use super::transaction::metadata_changes;
use crate::handlers::cluster::Caller;
use crate::handlers::{all_nodes, dispatch, info};
use crate::node::Node;
use crate::routing::redirect::Redirect;
use crate::routing::router::Access;
use crate::session::{Origin, Queued, Transaction};
use bytes::Bytes;
use weir_cluster::level::Feature;
use weir_command::cost::amplifies;
use weir_command::errors::OUT_OF_MEMORY;
use weir_command::late::Late;
use weir_command::request::acl::AclCall;
use weir_command::request::client::{ClientCall, ReplyMode};
use weir_command::request::pubsub::{PubSubCall, SubscriptionKind};
use weir_command::request::weir::WeirCall;
use weir_command::table::{self, DENYOOM, Keys, Row, WRITE};
use weir_command::{Block, Control, Refused, Request, Standalone, error};
use weir_env::time::Instant;
use weir_script::Step;
use weir_shard::memory::reply_limit;
use weir_shard::{Park, chunked};
use weir_stream::delivery::DEAD_LETTER_CROSS_SLOT;
use weir_stream::{Command, Database, Op, Query, Reply, ReplyMeter, Slot, key_slot};

/// Preparing a longer transaction may take milliseconds.
const EXEC_INLINE_COMMANDS_MAX: usize = 4096;

/// A command that is parsed and may start.
pub(super) struct Prepared {
    row: &'static Row,
    request: Request,
    slot: Option<Slot>,
    bytes: usize,
    /// The request is a look at the state, and this makes a refusal of it.
    late: Option<Box<Late>>,
    /// Of a call that waits: its user may lose the right meanwhile.
    origin: Option<Box<Origin>>,
    /// All arguments, for SLOWLOG and MONITOR.
    args: Vec<Bytes>,
}

impl Prepared {
    /// Its row and its arguments, which are taken out.
    pub(super) fn take_seen(&mut self) -> (&'static Row, Vec<Bytes>) {
        (self.row, std::mem::take(&mut self.args))
    }

    /// `part_max`: `command-part-max`.
    fn class(&self, part_max: usize) -> Class {
        match &self.request {
            Request::Write(_, Some(_)) | Request::Read(_, Some(_)) => Class::Alone,
            Request::Write(command, None) if chunked::is_long(command, part_max) => Class::Alone,
            Request::Write(..) | Request::Control(Control::Exec) => Class::Writes,
            // EXEC needs its answer.
            Request::Read(Query::Versions { .. }, _) => Class::Alone,
            Request::Read(..) => Class::Reads,
            Request::Script(_) => Class::Scripts,
            Request::Ready(_) => Class::Here,
            Request::Control(Control::PubSub(PubSubCall::Publish(_))) => Class::Publishes,
            // The answers before these are written in the old version, or must be out before the end.
            Request::Control(Control::Hello { .. } | Control::Reset | Control::Quit) => Class::Alone,
            Request::Control(call) if call.looks_at_state() => Class::Alone,
            Request::Control(_) => Class::Here,
        }
    }
}

impl Connection {
    /// Takes one received command: starts it, answers it, queues it in a transaction, or holds it back.
    pub(super) fn receive(&mut self, args: Vec<Bytes>) {
        if is_http(&args[0]) {
            tracing::warn!(client = %self.session.client.addr, "closing client connection: received HTTP on a RESP port");
            self.session.closing = true;
            return;
        }
        let found = table::find(&args[0]);
        let mut admitted = false;
        let reply = match self.prepare(found, args, &mut admitted) {
            Ok(Some(call)) => return self.start_or_hold(call),
            Ok(None) => Reply::Simple("QUEUED"),
            Err(reply) => reply,
        };
        self.answer(found.map_or("unknown", |row| row.name), reply);
        if !admitted {
            self.reject();
        }
    }

    /// Starts the call that was held back, if it may by now.
    pub(super) fn start_or_hold(&mut self, call: Prepared) {
        let looks_first = call.row.name == "exec"
            && self.class != Class::Idle
            && (self.has_crossed() || self.has_scripts() || self.may_exec_on_follower());
        let class = call.class(self.node.config.command_part_max);
        if (class.may_join(self.class) || self.may_pipeline(call.row, &call.request, class, call.slot))
            && !looks_first
            && !self.is_paused(&call)
            && !self.awaits_scripts(&call.request)
        {
            self.start_seen(call);
        } else {
            self.held = Some(call);
        }
    }

    /// Whether CLIENT PAUSE lets it wait. What ends a pause does not.
    fn is_paused(&self, call: &Prepared) -> bool {
        if matches!(call.row.name, "client|pause" | "client|unpause") {
            return false;
        }
        let is_write = |row: &Row| row.is(WRITE) || matches!(row.name, "publish" | "spublish");
        let queued = || {
            self.session.transaction.iter().flat_map(|t| &t.queued).any(|(_, origin)| is_write(origin.row))
        };
        let writes = is_write(call.row) || call.row.name == "exec" && queued();
        self.node.pause.holds(writes, || self.node.env.clock.mono())
    }

    /// All checks, in the order of Redis: name, arity, rights, slots, arguments. `None`: queued for EXEC.
    /// `admitted` once only the arguments are left to look at.
    /// `found`: the row of the first word.
    fn prepare(
        &mut self,
        found: Option<&'static Row>,
        args: Vec<Bytes>,
        admitted: &mut bool,
    ) -> Result<Option<Prepared>, Reply> {
        let row = match table::resolve_found(found, &args) {
            Ok(row) => row,
            Err(refused) => return Err(self.refuse_queueing(&args, refused)),
        };
        self.session.client.update(|state| state.command = row.name);
        if let Err(refused) = self.may(row, &args) {
            return Err(self.refuse_queueing(&args, refused));
        }
        let slot = match self
            .home_slot(row)
            .map_or_else(|| slot_of(row, &args, self.one_shard()), |home| Ok(Some(home)))
        {
            Ok(slot) => slot,
            Err(redirect) => {
                if let Some(transaction) = &mut self.session.transaction {
                    transaction.broken = true;
                }
                return Err(match row.keys {
                    Keys::Policy => error(DEAD_LETTER_CROSS_SLOT),
                    _ => redirected(&redirect, &self.session.client),
                });
            }
        };
        if let Err(refused) = self.may_while_listening(row).and_then(|()| self.may_while_monitoring(row)) {
            if let Some(transaction) = &mut self.session.transaction {
                transaction.broken = true;
            }
            return Err(refused);
        }
        let bytes = args.iter().map(Bytes::len).sum();
        let runs_at_once = matches!(row.name, "exec" | "discard" | "multi" | "watch" | "quit" | "reset");
        if self.session.transaction.is_some() && !runs_at_once {
            *admitted = true;
            return self.queue(row, args, slot, bytes).map(|()| None);
        }
        *admitted = true;
        if row.name == "watch" && self.session.transaction.is_some() {
            return Err(error("ERR WATCH inside MULTI is not allowed"));
        }
        if row.name == "watch" {
            self.may_watch(slot, args.len() - 1)?;
        }
        let parsed = self.parse(row, &args).and_then(|request| self.session.fieldsets.resolve(request));
        let (request, late) = match parsed {
            Ok(request) => (request, None),
            Err(refused) => match Late::of(row.name, &args, &refused) {
                Some(late) => (Request::Read(late.query.clone(), None), Some(Box::new(late))),
                None => return Err(refused.into()),
            },
        };
        self.may_name(row, &args, &request)?;
        self.check_level(&request)?;
        let slot = slot.or_else(|| slot_without_keys(&request));
        let bytes = match &request {
            Request::Write(command, _) => imports::size(command).max(bytes),
            _ => bytes,
        };
        let waits = matches!(&request, Request::Write(_, Some(_)) | Request::Read(_, Some(_)));
        let origin = waits.then(|| Box::new(Origin { row, args: args.clone() }));
        Ok(Some(Prepared { row, request, slot, bytes, late, origin, args }))
    }

    fn parse(&self, row: &'static Row, args: &[Bytes]) -> Result<Request, Refused> {
        let settings = self.node.settings.for_streams();
        if settings.is_empty() || !self.node.topology.map().level().has(Feature::StreamSettings) {
            return self.parse_in_database(row, args);
        }
        self.parse_in_database(row, args).map(|request| match request {
            Request::Write(command, block) => Request::Write(settings.attach(command), block),
            other => other,
        })
    }

    /// Watched keys are compared in one log entry, so they share a slot; and they are not too many.
    fn may_watch(&self, slot: Option<Slot>, keys: usize) -> Result<(), Reply> {
        if !self.one_shard() && self.session.watched_slot().is_some_and(|watched| Some(watched) != slot) {
            return Err(self.crossed(self.session.database != Database::ZERO));
        }
        if self.session.watched.len() + self.session.watched_elsewhere.len() + keys
            > self.node.settings.multi_commands_max.size()
        {
            return Err(error("ERR too many watched keys (multi-commands-max)"));
        }
        Ok(())
    }

    /// A command that cannot be queued breaks the transaction; a bad EXEC ends it.
    fn refuse_queueing(&mut self, args: &[Bytes], refused: Refused) -> Reply {
        if args[0].eq_ignore_ascii_case(b"EXEC") {
            self.end_transaction();
            let why = refused.0.strip_prefix("ERR ").unwrap_or(&refused.0).to_owned();
            return error(format!("EXECABORT Transaction discarded because of: {why}"));
        }
        if let Some(transaction) = &mut self.session.transaction {
            transaction.broken = true;
        }
        refused.into()
    }

    fn queue(
        &mut self,
        row: &'static Row,
        args: Vec<Bytes>,
        slot: Option<Slot>,
        bytes: usize,
    ) -> Result<(), Reply> {
        let parsed = self.parse(row, &args);
        if let Ok(request) = &parsed
            && let Err(refused) = self.may_name(row, &args, request).and_then(|()| self.check_level(request))
        {
            if let Some(transaction) = &mut self.session.transaction {
                transaction.broken = true;
            }
            return Err(refused);
        }
        let slot = slot.or_else(|| slot_without_keys(parsed.as_ref().ok()?));
        // A reply that is already known waits in the transaction too.
        let bytes = match &parsed {
            Ok(Request::Ready(reply)) => bytes + 2 * size_of::<Reply>() * (reply.size().elements - 1),
            _ => bytes,
        };
        let elsewhere = slot
            .filter(|_| self.lane.is_none())
            .and_then(|slot| self.node.router.route_now(slot, self.queued_access(row, &parsed)))
            .and_then(Result::err);
        let commands_max = self.node.settings.multi_commands_max.size();
        let bytes_max = self.node.settings.client_query_buffer_limit.size();
        let out_of_memory = row.is(DENYOOM)
            && (self.node.shards.out_of_memory(&self.node.settings)
                || parsed
                    .as_ref()
                    .is_ok_and(|request| stores_too_much(&self.node, self.database(), request)));
        let spans_shards = parsed.is_err()
            && self.has_databases()
            && Standalone::needs_other_database(self.database(), row, &args);
        let Some(transaction) = &mut self.session.transaction else { return Ok(()) };
        let refusal = if let Some(redirect) = elsewhere {
            Some(redirected(&redirect, &self.session.client))
        } else if transaction.queued.len() >= commands_max || transaction.bytes + bytes > bytes_max {
            Some(error("ERR too many commands queued in the transaction (multi-commands-max)"))
        } else {
            out_of_memory.then(|| error(OUT_OF_MEMORY))
        };
        if let Some(refusal) = refusal {
            transaction.broken = true;
            return Err(refusal);
        }
        let queued = match parsed {
            // Nothing waits inside a transaction.
            Ok(Request::Write(command, _)) => Queued::Op(Op::Command(command)),
            Ok(Request::Read(query, _)) => {
                Queued::Op(Op::Query(query.with_luck(transaction.queued.len() as u64)))
            }
            Ok(Request::Control(Control::PubSub(PubSubCall::Subscribe(
                SubscriptionKind::ShardChannel,
                _,
            )))) => Queued::Ready(error("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client")),
            Ok(Request::Control(control)) if !control.fits_transaction() => {
                transaction.broken = true;
                return Err(not_in_transaction(&control, self.lane.is_some()));
            }
            // Redis would run it, so the client does not expect the rest of the transaction to run without it.
            Err(refused) if spans_shards => {
                transaction.broken = true;
                return Err(refused.into());
            }
            Ok(Request::Control(control)) => Queued::Control(control),
            Ok(Request::Script(call)) => Queued::Script(call),
            Ok(Request::Ready(reply)) => Queued::Ready(reply),
            Err(refused) => Queued::refused(row, &args, refused),
        };
        // EXEC will do nothing of a broken transaction, and looks at the slots of what was queued before.
        if !transaction.broken {
            transaction.push(queued, Origin { row, args }, slot, bytes);
        }
        let count = transaction.queued.len();
        self.session.client.update(|state| state.queued = Some(count));
        Ok(())
    }

    fn end_transaction(&mut self) -> Option<Transaction> {
        self.session.client.update(|state| state.queued = None);
        self.session.transaction.take()
    }

    pub(super) fn start(&mut self, call: Prepared) {
        let Prepared { row, request, slot, bytes, late, origin, args: _ } = call;
        if row.is(DENYOOM)
            && (self.node.shards.out_of_memory(&self.node.settings)
                || stores_too_much(&self.node, self.database(), &request))
        {
            return self.answer(row.name, error(OUT_OF_MEMORY));
        }
        match request {
            Request::Ready(reply) => self.answer(row.name, reply),
            Request::Write(command, block) => {
                let Ok(park) = self.park(block) else { return self.answer(row.name, too_many_blocked()) };
                self.submit(
                    row,
                    slot,
                    ShardRequest::Write(command.in_database(self.database()), park),
                    bytes,
                    None,
                );
                self.remember(origin);
            }
            Request::Read(query, block) => {
                let access = self.read_access(row, late.is_some());
                let Ok(park) = self.park(block) else { return self.answer(row.name, too_many_blocked()) };
                self.submit(
                    row,
                    slot,
                    ShardRequest::Read(query.in_database(self.database()), access, park),
                    bytes,
                    late.map(Finish::Late),
                );
                self.remember(origin);
            }
            Request::Script(call) => self.script(row, *call, slot, bytes),
            Request::Control(Control::Multi) => {
                let reply = if self.session.transaction.is_some() {
                    error("ERR MULTI calls can not be nested")
                } else {
                    self.session.transaction = Some(Transaction::default());
                    self.session.client.update(|state| state.queued = Some(0));
                    Reply::Ok
                };
                self.answer(row.name, reply);
            }
            Request::Control(Control::Discard) => {
                let reply = match self.end_transaction() {
                    Some(_) => {
                        self.session.unwatch();
                        Reply::Ok
                    }
                    // What is watched stays watched.
                    None => error("ERR DISCARD without MULTI"),
                };
                self.answer(row.name, reply);
            }
            Request::Control(Control::Exec) => match &self.session.transaction {
                Some(transaction) if transaction.queued.len() > EXEC_INLINE_COMMANDS_MAX => {
                    weir_env::in_place(|| self.exec(row))
                }
                _ => self.exec(row),
            },
            Request::Control(call) if covers_all_nodes(&self.session, &call) => {
                let reply = all_nodes::start(&self.node, &mut self.session, call);
                self.defer(row.name, reply, Class::Alone);
            }
            Request::Control(Control::Weir(WeirCall::Streams(query))) => {
                let reply = self.node.lister.clone().list(self.session.user.clone(), *query);
                self.defer(row.name, Box::pin(reply), Class::Alone);
            }
            Request::Control(Control::PubSub(call)) => self.pubsub(row, call, slot),
            Request::Control(Control::Ping(text)) if let Some(pong) = pong(&self.session, text.as_ref()) => {
                self.answer(row.name, pong)
            }
            Request::Control(Control::Client(ClientCall::Reply(mode))) => {
                self.session.takes_silence();
                self.session.set_reply_mode(mode);
                if mode == ReplyMode::On {
                    self.answer(row.name, Reply::Ok);
                }
            }
            Request::Control(call) => match dispatch::now(&self.node, &mut self.session, call) {
                Ok(reply) => self.answer(row.name, reply),
                Err(call) => {
                    let waits =
                        matches!(call, Control::Wait { .. } | Control::WaitAof { .. } | Control::Observe(_));
                    let own_end = match &call {
                        Control::Acl(AclCall::DelUser(names)) => names.contains(&self.session.user.name),
                        _ => false,
                    };
                    if own_end {
                        // Not before the answer.
                        self.session.closing = true;
                        self.session.client.update(|state| state.leaving = true);
                    }
                    if matches!(call, Control::Wait { .. } | Control::WaitAof { .. }) {
                        self.session.written.follow_migrations(&self.node.topology.map());
                    }
                    let kind = self.session.client.kind;
                    let caller = Caller::of(&self.node.config, &self.session.client);
                    let task =
                        dispatch::later(self.node.clone(), call, self.session.written.clone(), kind, caller);
                    let stage = Stage::Future(Box::pin(async move {
                        let (reply, written_more) = task.await;
                        Done { written_more, ..Done::reply(reply) }
                    }));
                    self.push(row.name, stage, Class::Alone, waits, None);
                }
            },
        }
    }

    fn exec(&mut self, row: &'static Row) {
        let Some(transaction) = self.end_transaction() else {
            return self.answer(row.name, error("ERR EXEC without MULTI"));
        };
        let watched_slot = self.session.watched_slot();
        let watched = std::mem::take(&mut self.session.watched);
        let conditions = std::mem::take(&mut self.session.watched_elsewhere);
        let mut database = self.session.database;
        let slots_differ =
            transaction.slot.is_some_and(|slot| watched_slot.is_some_and(|other| other != slot));
        let may_cross = self.one_shard();
        if (transaction.crosses_slots || slots_differ) && !may_cross && !watched.is_empty() {
            return self.refuse_crossed(row, watched, transaction.broken);
        }
        if (transaction.crosses_slots || slots_differ) && !may_cross {
            return self
                .answer(row.name, self.crossed(transaction.database.is_some() || !conditions.is_empty()));
        }
        if transaction.queued.iter().any(|(_, origin)| origin.row.is(DENYOOM))
            && self.node.shards.out_of_memory(&self.node.settings)
        {
            return self.answer(row.name, aborted_for_memory());
        }
        if transaction.broken {
            return self.answer(row.name, error(ABORTED));
        }
        if let Err(refused) = metadata_changes::check(&transaction) {
            return self.answer(row.name, refused);
        }
        let mut plan = metadata_changes::Plan::default();
        let slot = transaction.slot.or(watched_slot).or_else(|| self.slot_for_scripts(&transaction));
        let mut steps = Vec::from_iter((!conditions.is_empty()).then_some(Step::Check(conditions)));
        let mut places = Vec::with_capacity(transaction.queued.len());
        let bytes_max = self.node.settings.client_query_buffer_limit.size();
        let mut imports = Imports::new(self.session.fieldsets.clone(), transaction.bytes, bytes_max);
        let local_replies =
            ReplyMeter::new(reply_limit(self.node.settings.client_output_buffer_limit.size()));
        for (queued, origin) in transaction.queued {
            self.monitor(origin.row, &origin.args);
            if let Err(refused) = self.still_may(&origin) {
                places.push(Place::Known(refused));
                continue;
            }
            places.push(match imports.resolve(queued, &origin) {
                Queued::Op(op) => {
                    steps.push(Step::Op(op.in_database(database)));
                    Place::Logged
                }
                Queued::Script(mut call) => {
                    match plan.resolve(&mut call.text).and_then(|()| self.invocation(*call, slot, database)) {
                        Ok(job) => {
                            steps.push(Step::Script(job));
                            Place::Logged
                        }
                        Err(refused) => Place::Known(refused),
                    }
                }
                Queued::Late(late) => {
                    steps.push(Step::Op(Op::Query(late.query.clone().in_database(database))));
                    Place::Late(late)
                }
                Queued::Ready(reply) => Place::Known(reply),
                Queued::Control(call @ (Control::PubSub(_) | Control::Ping(_) | Control::Fieldset(_))) => {
                    afterwards(call)
                }
                Queued::Control(call) if plan.defers(&self.session, &call) => plan.defer(call),
                Queued::Control(call) if covers_all_nodes(&self.session, &call) => afterwards(call),
                Queued::Control(Control::Select(selected)) => {
                    database = selected;
                    Place::Then(Box::new(move |_, session| {
                        session.select(selected);
                        Started::Ready(Reply::Ok)
                    }))
                }
                Queued::Control(_) if local_replies.is_exceeded() => Place::Known(Reply::too_large()),
                Queued::Control(call) => {
                    let reply = self.control_in_transaction(call);
                    local_replies.add(reply.size().memory_bytes());
                    Place::Known(reply)
                }
            });
        }
        match slot {
            None => {
                let nothing = Stage::Ready(Reply::Array(Vec::new()));
                // A later PUBLISH must not overtake one in the transaction.
                let has_more = places.iter().any(|place| matches!(place, Place::Then(_)));
                let class = if has_more { Class::Alone } else { Class::Here };
                self.push(row.name, nothing, class, false, Some(Finish::Merged(places)));
            }
            slot => {
                let exec = self.exec_request(watched, steps, slot);
                self.submit(row, slot, exec, imports.bytes, Some(Finish::Merged(places)))
            }
        }
        if imports.prepares || plan.has_deferred() || transaction.database.is_some() {
            // The next command may need what is prepared or selected when this is done.
            self.class = Class::Alone;
        }
    }

    fn control_in_transaction(&mut self, call: Control) -> Reply {
        match dispatch::now(&self.node, &mut self.session, call) {
            Ok(reply) => reply,
            Err(Control::Info(sections)) => {
                let caller = Caller::of(&self.node.config, &self.session.client);
                Reply::text(info::info_for(&self.node, &sections, self.lane.is_some(), caller))
            }
            Err(_) => error("ERR this command is not supported inside a transaction"),
        }
    }

    /// When and for whom a reader waits. The bound on their number is the node's.
    fn park(&self, block: Option<Block>) -> Result<Option<Park>, ()> {
        let Some(Block(limit)) = block else { return Ok(None) };
        if self.node.metrics.clients_blocked.get() >= self.node.config.blocked_clients_max as u64 {
            return Err(());
        }
        let deadline = limit.map(|limit| Instant::now().checked_add(limit)).unwrap_or_default();
        Ok(Some(Park { deadline, client: self.session.client.id }))
    }

    pub(super) fn submit(
        &mut self,
        row: &'static Row,
        slot: Option<Slot>,
        job: ShardRequest,
        bytes: usize,
        finish: Option<Finish>,
    ) {
        // Every command of a shard has a key, or it could not be routed.
        let Some(slot) = slot else { return self.answer(row.name, error("ERR command without a key")) };
        let waits = job.park().is_some();
        let watched = match &job {
            ShardRequest::Read(query, ..) if let Query::Versions { keys } = query.inner() => keys.clone(),
            _ => Vec::new(),
        };
        let class = match &job {
            _ if waits || !watched.is_empty() => Class::Alone,
            ShardRequest::Write(command, _)
                if chunked::is_long(command, self.node.config.command_part_max) =>
            {
                Class::Alone
            }
            ShardRequest::Write(command, ..) if self.node.settings.maxmemory.on() && amplifies(command) => {
                Class::Alone
            }
            ShardRequest::Write(..) => Class::Writes,
            ShardRequest::Read(..) => Class::Reads,
            ShardRequest::Script(..) => Class::Scripts,
        };
        let class = self.extend_sequence(&job, class, slot);
        if let Some(lane) = &self.lane {
            let writes = job.access() == Access::Write;
            if waits {
                self.session.client.update(|state| state.forwarded = Some(slot));
            }
            let ended = lane.send(job.into_forwarded(&self.node), slot, bytes);
            self.push(row.name, Stage::Lane { ended, slot, writes }, class, waits, finish);
            if let Some(call) = self.in_flight.back_mut() {
                call.about.watched = watched;
            }
            return;
        }
        match self.node.router.route_now(slot, job.access()) {
            Some(Err(redirect)) => {
                self.push(
                    row.name,
                    Stage::Ready(redirected(&redirect, &self.session.client)),
                    Class::Here,
                    false,
                    None,
                );
            }
            Some(Ok(shard)) => {
                let (access, park) = (job.access(), job.park());
                // A copy is cheap beside the log, but only the last call can use it, and EXEC may be long.
                let may_again = job.waits_the_same_later() && finish.is_none() && self.in_flight.is_empty();
                let again = may_again.then(|| Box::new(job.clone()));
                let backlog = self.session.client.backlog.clone();
                let pending = match class {
                    Class::Mixed => job.pipeline(&shard, slot, backlog),
                    _ => job.submit(&shard, &self.session.client, Some(backlog)),
                };
                let stage = Stage::Shard { pending, shard: shard.id(), slot, access, again, park };
                self.push(row.name, stage, class, waits, finish);
            }
            None => {
                let until = Instant::now() + self.node.router.hold_max();
                let task = send(self.node.clone(), self.session.client.clone(), slot, job, bytes, until);
                self.push(row.name, Stage::Future(Box::pin(task)), Class::Alone, waits, finish);
            }
        }
        if let Some(call) = self.in_flight.back_mut() {
            call.about.watched = watched;
        }
    }

    /// Whether keys need not share a slot: the client knows no cluster, and all slots are in one shard.
    pub(super) fn one_shard(&self) -> bool {
        self.lane.is_some() && self.node.topology.map().shards.len() == 1
    }

    /// Answers at once, behind whatever is in flight.
    pub(super) fn answer(&mut self, name: &'static str, reply: Reply) {
        // A pipeline must not pile up large replies before the first one is encoded.
        let large = reply.size().memory_bytes() > super::OUTPUT_PAUSE_BYTES;
        self.push(name, Stage::Ready(reply), if large { Class::Alone } else { Class::Here }, false, None);
    }

    pub(super) fn push(
        &mut self,
        name: &'static str,
        stage: Stage,
        class: Class,
        waits: bool,
        finish: Option<Finish>,
    ) {
        if class != Class::Here {
            self.class = class;
        }
        let metrics = self.session.metrics(&self.node.metrics, name);
        let silent = self.session.takes_silence();
        if waits {
            self.node.metrics.clients_blocked.inc();
        }
        let about = About {
            metrics,
            started: Instant::now(),
            silent,
            waits,
            finish,
            watched: Vec::new(),
            origin: None,
            revoked: None,
            args: Vec::new(),
            row: None,
            rejected: false,
        };
        self.in_flight.push_back(InFlight { stage, about });
    }
}

pub(super) const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";

fn too_many_blocked() -> Reply {
    error("ERR too many blocked clients (blocked-clients-max)")
}

/// The one slot of all keys; of the first if they may differ.
fn slot_of(row: &Row, args: &[Bytes], may_differ: bool) -> Result<Option<Slot>, Redirect> {
    if row.keys == Keys::None {
        return Ok(None);
    }
    let mut slot = None;
    for at in row.key_positions(args) {
        let this = key_slot(&args[at]);
        match slot {
            Some(known) if known != this && !may_differ => return Err(Redirect::CrossSlot),
            Some(_) => {}
            None => slot = Some(this),
        }
    }
    Ok(slot)
}

/// The first word of an HTTP request or of its header. A web page can make a browser send one here, with commands
/// in its body, so the connection ends before they are read (Redis does the same).
fn is_http(word: &[u8]) -> bool {
    word.eq_ignore_ascii_case(b"post") || word.eq_ignore_ascii_case(b"host:")
}

/// Whether `request` is a SORT STORE whose patterns alone would take more than `maxmemory`. Apply cannot refuse it, so
/// it is estimated beforehand from the local replica, if there is one.
pub(crate) fn stores_too_much(node: &Node, database: Database, request: &Request) -> bool {
    let Request::Write(command, _) = request else { return false };
    let Command::Sort { from, sort, .. } = command.inner() else { return false };
    let maxmemory = node.settings.maxmemory.size();
    if maxmemory == 0 || sort.get.is_empty() && sort.by.is_none() {
        return false;
    }
    let shard =
        node.topology.view().shard_of(database.slot_of(from)).and_then(|shard| node.shards.get(shard.id));
    shard.is_some_and(|shard| {
        weir_env::in_place(|| {
            shard.machine(Clone::clone).in_database(database).sort_exceeds(from, sort, maxmemory)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_two_slots_cross() {
        let args =
            |line: &str| line.split(' ').map(|w| Bytes::copy_from_slice(w.as_bytes())).collect::<Vec<_>>();
        let slot = |line: &str| slot_of(table::resolve(&args(line)).unwrap(), &args(line), false);
        assert_eq!(slot("DEL {a}1 {a}2"), Ok(Some(key_slot(b"a"))));
        assert_eq!(slot("DEL a b"), Err(Redirect::CrossSlot));
        assert_eq!(slot("XREAD STREAMS a b 0 0"), Err(Redirect::CrossSlot));
        assert_eq!(slot("PING"), Ok(None));
    }
}
