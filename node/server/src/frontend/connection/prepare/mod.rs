//! Checks and parses a command, in the same order as Redis: name, arity, permissions, slots, arguments.

pub(super) mod databases;
pub(super) mod memory;
pub(super) mod permissions;

use super::pipeline::class::Class;
use super::pipeline::outcome::redirect_reply;
use super::transaction::{self, imports};
use super::{monitored, subscriptions};
use crate::node::Node;
use crate::routing::redirect::Redirect;
use crate::session::{Origin, Session};
use bytes::Bytes;
use databases::{home_slot, one_shard, parse_in_database, slot_without_keys};
use weir_cluster::level::Feature;
use weir_command::late::Late;
use weir_command::request::pubsub::PubSubCall;
use weir_command::table::{Keys, PUBSUB, Row};
use weir_command::{Control, Refused, Request, error, table};
use weir_shard::chunked;
use weir_stream::delivery::DEAD_LETTER_CROSS_SLOT;
use weir_stream::{Format, Query, Reply, Slot, key_slot};

/// A command that has been checked and parsed, and has not started yet.
pub(super) struct Prepared {
    pub(super) row: &'static Row,
    pub(super) request: Request,
    pub(super) slot: Option<Slot>,
    /// The size of the command, which counts against the limits of the queues that it waits in.
    pub(super) bytes: usize,
    /// Set if the arguments are invalid. `request` then reads the key, to decide which error to report.
    pub(super) late: Option<Box<Late>>,
    /// Set for a blocking command, whose permissions are checked again if users change.
    pub(super) origin: Option<Box<Origin>>,
    /// All arguments, for SLOWLOG and MONITOR.
    pub(super) args: Vec<Bytes>,
}

impl Prepared {
    /// Wraps a command inside MULTI. Its `request` is a placeholder, because it is parsed only when it is queued.
    pub(super) fn for_queue(row: &'static Row, args: Vec<Bytes>, slot: Option<Slot>) -> Prepared {
        Prepared { row, request: Request::Ready(Reply::None), slot, bytes: 0, late: None, origin: None, args }
    }

    /// Which commands this one may overlap. `part_max` is `command-part-max`.
    pub(super) fn class(&self, part_max: usize) -> Class {
        match &self.request {
            Request::Write(_, Some(_)) | Request::Read(_, Some(_)) => Class::Alone,
            Request::Write(command, None) if chunked::is_long(command, part_max) => Class::Alone,
            Request::Write(..) | Request::Control(Control::Exec) => Class::Writes,
            // This is WATCH. A later EXEC needs the versions that it returns.
            Request::Read(Query::Versions { .. }, _) => Class::Alone,
            Request::Read(..) => Class::Reads,
            Request::Script(_) => Class::Scripts,
            Request::Ready(_) => Class::Local,
            Request::Control(Control::PubSub(PubSubCall::Publish(_))) => Class::Publishes,
            // Earlier replies must be encoded before the protocol changes or the connection closes.
            Request::Control(Control::Hello { .. } | Control::Reset | Control::Quit) => Class::Alone,
            Request::Control(call) if call.looks_at_state() => Class::Alone,
            Request::Control(_) => Class::Local,
        }
    }
}

/// Runs the checks that precede parsing, and returns the command's table row and slot.
/// `found` is the row of the first argument, before subcommands are resolved.
pub(super) fn admit(
    node: &Node,
    session: &mut Session,
    found: Option<&'static Row>,
    args: &[Bytes],
) -> Result<(&'static Row, Option<Slot>), Reply> {
    let row = table::resolve_found(found, args)
        .map_err(|refused| transaction::abort_if_exec(session, args, refused))?;
    session.client.update(|state| state.command = row.name);
    permissions::check_command(node, session, row, args)
        .map_err(|refused| transaction::abort_if_exec(session, args, refused))?;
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
        transaction::check_watch(node, session, slot, args.len() - 1)?;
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
        Request::Write(command, _) => imports::size(command).max(bytes),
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
