//! EXEC: turns the queued commands into one request to a shard, and records where each reply will come from.

use super::imports::Imports;
use super::{ABORTED, metadata_changes};
use crate::frontend::connection::Connection;
use crate::frontend::connection::libraries::adapter;
use crate::frontend::connection::pipeline::class::Class;
use crate::frontend::connection::pipeline::deferred::{Started, covers_all_nodes};
use crate::frontend::connection::pipeline::in_flight::{Finish, Place, Stage, aborted_for_memory};
use crate::frontend::connection::subscriptions::afterwards;
use crate::handlers::cluster::Caller;
use crate::handlers::{client, dispatch, info};
use crate::session::{Queued, Transaction};
use weir_command::request::client::ClientCall;
use weir_command::table::{DENYOOM, Row};
use weir_command::{Control, error};
use weir_script::Step;
use weir_shard::memory::reply_limit;
use weir_stream::{Op, Reply, ReplyMeter};

/// Preparing a longer transaction may take milliseconds.
const EXEC_INLINE_COMMANDS_MAX: usize = 4096;

impl Connection {
    pub(crate) fn exec(&mut self, row: &'static Row) {
        match self.end_transaction() {
            None => self.answer(row.name, error("ERR EXEC without MULTI")),
            Some(long) if long.queued.len() > EXEC_INLINE_COMMANDS_MAX => {
                weir_env::in_place(|| self.run_transaction(row, long))
            }
            Some(transaction) => self.run_transaction(row, transaction),
        }
    }

    fn run_transaction(&mut self, row: &'static Row, transaction: Transaction) {
        let watched_slot = self.session.watched_slot();
        let watched = std::mem::take(&mut self.session.watched);
        let conditions = std::mem::take(&mut self.session.watched_elsewhere);
        let mut database = self.session.database;
        let slots_differ =
            transaction.slot.is_some_and(|slot| watched_slot.is_some_and(|other| other != slot));
        let crosses = (transaction.crosses_slots || slots_differ) && !self.one_shard();
        if crosses && !watched.is_empty() {
            return self.refuse_crossed(row, watched, transaction.broken);
        }
        if crosses {
            return self
                .answer(row.name, self.crossed(transaction.database.is_some() || !conditions.is_empty()));
        }
        if transaction.queued.iter().any(|(_, origin)| origin.row.is(DENYOOM)) && self.memory.is_exceeded {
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
            if let Err(refused) = self.still_may(&origin) {
                places.push(Place::Known(refused));
                continue;
            }
            let selected =
                if let Queued::Control(Control::Select(selected)) = &queued { *selected } else { database };
            self.show_queued(&origin, selected);
            places.push(match imports.resolve(queued, &origin) {
                Queued::Op(op) => {
                    steps.push(Step::Op(op.in_database(database)));
                    adapter(&self.session.client, origin.row).map_or(Place::Logged, Place::Adapted)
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
                Queued::Control(Control::Client(ClientCall::List(filter)))
                    if self.node.clients.any_forwarded() =>
                {
                    Place::Then(Box::new(move |node, _| Started::Deferred(client::list_later(node, filter))))
                }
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
            // The next command may depend on a field set, setting or database that this transaction changes.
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
}
