//! Queues the commands between MULTI and EXEC.

use crate::frontend::connection::Connection;
use crate::frontend::connection::pipeline::in_flight::redirected;
use crate::frontend::connection::prepare::databases::{not_in_transaction, slot_without_keys};
use crate::session::{Origin, Queued};
use bytes::Bytes;
use weir_command::errors::OUT_OF_MEMORY;
use weir_command::request::pubsub::{PubSubCall, SubscriptionKind};
use weir_command::table::Row;
use weir_command::{Control, Request, Standalone, error};
use weir_stream::{Op, Reply, Slot};

impl Connection {
    pub(crate) fn must_queue(&self, row: &Row) -> bool {
        self.session.transaction.is_some()
            && !matches!(row.name, "exec" | "discard" | "multi" | "watch" | "quit" | "reset")
    }

    /// Returns `QUEUED`, or an error that also breaks the transaction.
    pub(crate) fn queue(&mut self, row: &'static Row, args: Vec<Bytes>, slot: Option<Slot>) -> Reply {
        let Err(reply) = self.try_queue(row, args, slot) else { return Reply::Simple("QUEUED") };
        self.break_transaction();
        reply
    }

    fn try_queue(&mut self, row: &'static Row, args: Vec<Bytes>, slot: Option<Slot>) -> Result<(), Reply> {
        let parsed = self.parse(row, &args);
        if let Ok(request) = &parsed {
            self.may_name(row, &args, request)?;
            self.check_level(request)?;
        }
        let slot = slot.or_else(|| slot_without_keys(parsed.as_ref().ok()?));
        let bytes: usize = args.iter().map(Bytes::len).sum();
        // A reply that is already known takes memory until EXEC too.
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
        let out_of_memory = self.lacks_memory(row);
        let spans_shards = parsed.is_err()
            && self.has_databases()
            && Standalone::needs_other_database(self.database(), row, &args);
        let Some(transaction) = &mut self.session.transaction else { return Ok(()) };
        if let Some(redirect) = elsewhere {
            return Err(redirected(&redirect, &self.session.client));
        }
        if transaction.queued.len() >= commands_max || transaction.bytes + bytes > bytes_max {
            return Err(error("ERR too many commands queued in the transaction (multi-commands-max)"));
        }
        if out_of_memory {
            return Err(error(OUT_OF_MEMORY));
        }
        let queued = match parsed {
            // Commands do not block inside a transaction.
            Ok(Request::Write(command, _)) => Queued::Op(Op::Command(command)),
            Ok(Request::Read(query, _)) => {
                Queued::Op(Op::Query(query.with_luck(transaction.queued.len() as u64)))
            }
            Ok(Request::Control(Control::PubSub(PubSubCall::Subscribe(
                SubscriptionKind::ShardChannel,
                _,
            )))) => Queued::Ready(error("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client")),
            Ok(Request::Control(control)) if !control.fits_transaction() => {
                return Err(not_in_transaction(&control, self.lane.is_some()));
            }
            // Redis would run it, so the client does not expect the rest of the transaction to run without it.
            Err(refused) if spans_shards => {
                return Err(refused.into());
            }
            Ok(Request::Control(control)) => Queued::Control(control),
            Ok(Request::Script(call)) => Queued::Script(call),
            Ok(Request::Ready(reply)) => Queued::Ready(reply),
            Err(refused) => Queued::refused(row, &args, refused),
        };
        // EXEC of a broken transaction only checks the slots of the commands before the error.
        if !transaction.broken {
            transaction.push(queued, Origin { row, args }, slot, bytes);
        }
        let count = transaction.queued.len();
        self.session.client.update(|state| state.queued = Some(count));
        Ok(())
    }
}
