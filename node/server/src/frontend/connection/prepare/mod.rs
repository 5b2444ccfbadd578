//! Checks and parses a command, in the same order as Redis: name, arity, permissions, slots, arguments.

pub(super) mod databases;
pub(super) mod memory;
pub(super) mod permissions;

use super::pipeline::outcome::redirect_reply;
use super::pipeline::prepared::Prepared;
use super::reach::one_shard;
use super::transaction_state::abort_if_exec;
use super::{monitored, subscriptions};
use crate::node::Node;
use crate::routing::redirect::Redirect;
use crate::session::{Origin, Session};
use bytes::Bytes;
use databases::{cross_slot_error, home_slot, parse_in_database, slot_without_keys};
use weir_cluster::level::Feature;
use weir_command::late::Late;
use weir_command::table::{Keys, PUBSUB, Row};
use weir_command::{Refused, Request, error, table};
use weir_stream::delivery::DEAD_LETTER_CROSS_SLOT;
use weir_stream::{Command, Database, Format, Reply, Slot, key_slot};

/// Runs the checks that precede parsing, and returns the command's table row and slot.
/// `found` is the row of the first argument, before subcommands are resolved.
pub(super) fn admit(
    node: &Node,
    session: &mut Session,
    found: Option<&'static Row>,
    args: &[Bytes],
) -> Result<(&'static Row, Option<Slot>), Reply> {
    let row = table::resolve_found(found, args).map_err(|refused| abort_if_exec(session, args, refused))?;
    session.client.update(|state| state.command = row.name);
    permissions::check_command(node, session, row, args)
        .map_err(|refused| abort_if_exec(session, args, refused))?;
    let slot = match home_slot(session, row) {
        Some(home) => Some(home),
        // The plain port does not route channels.
        None if session.forwards && row.is(PUBSUB) => None,
        None => slot_of(row, args, one_shard(node, session)).map_err(|redirect| match row.keys {
            Keys::Policy => error(DEAD_LETTER_CROSS_SLOT),
            _ => redirect_reply(&redirect, &session.client),
        })?,
    };
    subscriptions::check_allowed(session, row)?;
    monitored::check_allowed(session, row)?;
    Ok((row, slot))
}

/// Parses an admitted command, and runs the checks that need the parsed request.
pub(super) fn prepare(
    node: &Node,
    session: &mut Session,
    row: &'static Row,
    args: Vec<Bytes>,
    slot: Option<Slot>,
) -> Result<Prepared, Reply> {
    if row.name == "watch" {
        check_watch(node, session, slot, args.len() - 1)?;
    }
    let parsed = parse(node, session, row, &args).and_then(|request| session.fieldsets.resolve(request));
    let (request, late) = match parsed {
        Ok(request) => (request, None),
        Err(refused) => match Late::of(row.name, &args, &refused) {
            Some(late) => (Request::Read(late.query.clone(), None), Some(Box::new(late))),
            None => return Err(refused.into()),
        },
    };
    permissions::check_parsed_keys(session, row, &args, &request)?;
    check_level(node, &request)?;
    let slot = slot.or_else(|| slot_without_keys(&request));
    let bytes = args.iter().map(Bytes::len).sum();
    let bytes = match &request {
        Request::Write(command, _) => hash_edit_size(command).max(bytes),
        _ => bytes,
    };
    let blocks = matches!(&request, Request::Write(_, Some(_)) | Request::Read(_, Some(_)));
    let origin = blocks.then(|| Box::new(Origin { row, args: args.clone() }));
    Ok(Prepared { row, request, slot, bytes, late, origin, args })
}

/// Parses a command. A write gets the node's stream settings attached, so that all replicas apply it in the same way.
pub(super) fn parse(
    node: &Node,
    session: &Session,
    row: &'static Row,
    args: &[Bytes],
) -> Result<Request, Refused> {
    let settings = node.settings.for_streams();
    if settings.is_empty() || !node.topology.map().level().has(Feature::StreamSettings) {
        return parse_in_database(node, session, row, args);
    }
    parse_in_database(node, session, row, args).map(|request| match request {
        Request::Write(command, block) => Request::Write(settings.attach(command), block),
        other => other,
    })
}

/// Refuses a request that needs a newer format level than the cluster has, since some node might be unable to read it.
pub(super) fn check_level(node: &Node, request: &Request) -> Result<(), Reply> {
    match request.format() {
        Format::First => Ok(()),
        format => {
            node.topology.map().level().require_format(format).map_err(|why| error(format!("ERR {why}")))
        }
    }
}

/// Checks a WATCH. All watched keys are compared in one log entry, so they must share a slot.
fn check_watch(node: &Node, session: &Session, slot: Option<Slot>, keys: usize) -> Result<(), Reply> {
    if session.transaction.is_some() {
        return Err(error("ERR WATCH inside MULTI is not allowed"));
    }
    if !one_shard(node, session) && session.watched_slot().is_some_and(|watched| Some(watched) != slot) {
        return Err(cross_slot_error(session, session.database != Database::ZERO));
    }
    if session.watched.len() + session.watched_elsewhere.len() + keys
        > node.settings.multi_commands_max.size()
    {
        return Err(error("ERR too many watched keys (multi-commands-max)"));
    }
    Ok(())
}

/// The size of the change if `command` edits a hash, and otherwise 0.
pub(super) fn hash_edit_size(command: &Command) -> usize {
    match command {
        Command::EditHash { edit, .. } => edit.weight(),
        _ => 0,
    }
}

/// The slot that all keys share, or that of the first key if they `may_differ`.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_in_different_slots_are_a_cross_slot_error() {
        let args =
            |line: &str| line.split(' ').map(|w| Bytes::copy_from_slice(w.as_bytes())).collect::<Vec<_>>();
        let slot = |line: &str| slot_of(table::resolve(&args(line)).unwrap(), &args(line), false);
        assert_eq!(slot("DEL {a}1 {a}2"), Ok(Some(key_slot(b"a"))));
        assert_eq!(slot("DEL a b"), Err(Redirect::CrossSlot));
        assert_eq!(slot("XREAD STREAMS a b 0 0"), Err(Redirect::CrossSlot));
        assert_eq!(slot("PING"), Ok(None));
    }
}
