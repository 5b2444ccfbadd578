//! Queues the commands between MULTI and EXEC.

use crate::frontend::connection::pipeline::outcome::redirect_reply;
use crate::frontend::connection::prepare::databases::{not_in_transaction, slot_without_keys};
use crate::frontend::connection::prepare::{self, permissions};
use crate::frontend::connection::reach::has_databases;
use crate::frontend::connection::routing::follower_reads::queued_access;
use crate::frontend::connection::transaction_state::mark_broken;
use crate::node::Node;
use crate::session::{Origin, Queued, Session};
use bytes::Bytes;
use weir_command::errors::OUT_OF_MEMORY;
use weir_command::request::pubsub::{PubSubCall, SubscriptionKind};
use weir_command::table::Row;
use weir_command::{Control, Request, Standalone, error};
use weir_env::mark;
use weir_stream::{Op, Reply, Slot};

/// Whether a transaction is open, and this command is queued in it instead of being executed.
pub(crate) fn must_queue(session: &Session, row: &Row) -> bool {
    session.transaction.is_some()
        && !matches!(row.name, "exec" | "discard" | "multi" | "watch" | "quit" | "reset")
}

/// Queues a command and returns `QUEUED`, or returns an error and makes the transaction fail at EXEC. `out_of_memory` means
/// that `maxmemory` rejects the command.
pub(crate) fn add(
    node: &Node,
    session: &mut Session,
    row: &'static Row,
    args: Vec<Bytes>,
    slot: Option<Slot>,
    out_of_memory: bool,
) -> Reply {
    let Err(reply) = try_add(node, session, row, args, slot, out_of_memory) else {
        return Reply::Simple("QUEUED");
    };
    mark_broken(session);
    reply
}

fn try_add(
    node: &Node,
    session: &mut Session,
    row: &'static Row,
    args: Vec<Bytes>,
    slot: Option<Slot>,
    out_of_memory: bool,
) -> Result<(), Reply> {
    let parsed = prepare::parse(node, session, row, &args);
    if let Ok(request) = &parsed {
        permissions::check_parsed_keys(session, row, &args, request)?;
        prepare::check_level(node, request)?;
    }
    let slot = slot.or_else(|| slot_without_keys(parsed.as_ref().ok()?));
    let bytes: usize = args.iter().map(Bytes::len).sum();
    // A reply that is already known also occupies memory until EXEC.
    let bytes = match &parsed {
        Ok(Request::Ready(reply)) => bytes + 2 * size_of::<Reply>() * (reply.size().elements - 1),
        _ => bytes,
    };
    let elsewhere = slot
        .filter(|_| !session.forwards)
        .and_then(|slot| node.router.route_now(slot, queued_access(node, session, row, &parsed)))
        .and_then(Result::err);
    let commands_max = node.settings.multi_commands_max.size();
    let bytes_max = node.settings.client_query_buffer_limit.size();
    let spans_shards = parsed.is_err()
        && has_databases(node, session)
        && Standalone::needs_other_database(session.current_database(), row, &args);
    let Some(transaction) = &mut session.transaction else { return Ok(()) };
    if let Some(redirect) = elsewhere {
        return Err(redirect_reply(&redirect, &session.client));
    }
    if transaction.queued.len() >= commands_max || transaction.bytes + bytes > bytes_max {
        mark!("transaction is too large");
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
        Ok(Request::Control(Control::PubSub(PubSubCall::Subscribe(SubscriptionKind::ShardChannel, _)))) => {
            Queued::Ready(error("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client"))
        }
        Ok(Request::Control(control)) if !control.fits_transaction() => {
            return Err(not_in_transaction(&control, session.forwards));
        }
        // The command spans shards. Redis would run it, so the client does not expect the rest to run without it.
        Err(refused) if spans_shards => {
            return Err(refused.into());
        }
        Ok(Request::Control(control)) => Queued::Control(control),
        Ok(Request::Script(call)) => Queued::Script(call),
        Ok(Request::Ready(reply)) => Queued::Ready(reply),
        Err(refused) => Queued::refused(row, &args, refused),
    };
    // Once the transaction is broken, nothing more is stored. EXEC then only checks the slots of the earlier commands.
    if !transaction.broken {
        transaction.push(queued, Origin { row, args }, slot, bytes);
    }
    let count = transaction.queued.len();
    session.client.update(|state| state.queued = Some(count));
    Ok(())
}
