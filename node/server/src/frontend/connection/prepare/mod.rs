//! Checks and parses a command, in the same order as Redis: name, arity, permissions, slots, arguments.

pub(super) mod databases;
pub(super) mod memory;
pub(super) mod permissions;

use super::Connection;
use super::pipeline::class::Class;
use super::pipeline::in_flight::redirected;
use super::transaction::imports;
use crate::routing::redirect::Redirect;
use crate::session::Origin;
use bytes::Bytes;
use databases::slot_without_keys;
use weir_cluster::level::Feature;
use weir_command::late::Late;
use weir_command::request::pubsub::PubSubCall;
use weir_command::table::{Keys, PUBSUB, Row};
use weir_command::{Control, Refused, Request, error, table};
use weir_shard::chunked;
use weir_stream::delivery::DEAD_LETTER_CROSS_SLOT;
use weir_stream::{Query, Reply, Slot, key_slot};

/// A command that has been checked and parsed, and has not started yet.
pub(super) struct Prepared {
    pub(super) row: &'static Row,
    pub(super) request: Request,
    pub(super) slot: Option<Slot>,
    pub(super) bytes: usize,
    /// Set if the arguments are invalid. `request` then reads the key, to decide which error to report.
    pub(super) late: Option<Box<Late>>,
    /// Set for a blocking command, whose permissions are checked again if users change.
    pub(super) origin: Option<Box<Origin>>,
    /// All arguments, for SLOWLOG and MONITOR.
    pub(super) args: Vec<Bytes>,
}

impl Prepared {
    /// A command inside MULTI. It is parsed when it is queued.
    pub(super) fn for_queue(row: &'static Row, args: Vec<Bytes>, slot: Option<Slot>) -> Prepared {
        Prepared { row, request: Request::Ready(Reply::None), slot, bytes: 0, late: None, origin: None, args }
    }

    /// Which commands this one may overlap. `part_max` is `command-part-max`.
    pub(super) fn class(&self, part_max: usize) -> Class {
        match &self.request {
            Request::Write(_, Some(_)) | Request::Read(_, Some(_)) => Class::Alone,
            Request::Write(command, None) if chunked::is_long(command, part_max) => Class::Alone,
            Request::Write(..) | Request::Control(Control::Exec) => Class::Writes,
            // This is WATCH, and EXEC needs its result.
            Request::Read(Query::Versions { .. }, _) => Class::Alone,
            Request::Read(..) => Class::Reads,
            Request::Script(_) => Class::Scripts,
            Request::Ready(_) => Class::Here,
            Request::Control(Control::PubSub(PubSubCall::Publish(_))) => Class::Publishes,
            // Earlier replies must be encoded before the protocol changes or the connection closes.
            Request::Control(Control::Hello { .. } | Control::Reset | Control::Quit) => Class::Alone,
            Request::Control(call) if call.looks_at_state() => Class::Alone,
            Request::Control(_) => Class::Here,
        }
    }
}

impl Connection {
    /// Runs the checks that precede parsing, and returns the command's table row and slot.
    /// `found` is the row of the first argument, before subcommands are resolved.
    pub(super) fn admit(
        &mut self,
        found: Option<&'static Row>,
        args: &[Bytes],
    ) -> Result<(&'static Row, Option<Slot>), Reply> {
        let row = table::resolve_found(found, args).map_err(|refused| self.abort_if_exec(args, refused))?;
        self.session.client.update(|state| state.command = row.name);
        self.may(row, args).map_err(|refused| self.abort_if_exec(args, refused))?;
        let slot = match self.home_slot(row) {
            Some(home) => Some(home),
            // The plain port does not route channels.
            None if self.lane.is_some() && row.is(PUBSUB) => None,
            None => slot_of(row, args, self.one_shard()).map_err(|redirect| match row.keys {
                Keys::Policy => error(DEAD_LETTER_CROSS_SLOT),
                _ => redirected(&redirect, &self.session.client),
            })?,
        };
        self.may_while_listening(row)?;
        self.may_while_monitoring(row)?;
        Ok((row, slot))
    }

    /// Parses an admitted command, and runs the checks that need the parsed request.
    pub(super) fn prepare(
        &mut self,
        row: &'static Row,
        args: Vec<Bytes>,
        slot: Option<Slot>,
    ) -> Result<Prepared, Reply> {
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
        let bytes = args.iter().map(Bytes::len).sum();
        let bytes = match &request {
            Request::Write(command, _) => imports::size(command).max(bytes),
            _ => bytes,
        };
        let waits = matches!(&request, Request::Write(_, Some(_)) | Request::Read(_, Some(_)));
        let origin = waits.then(|| Box::new(Origin { row, args: args.clone() }));
        Ok(Prepared { row, request, slot, bytes, late, origin, args })
    }

    pub(super) fn parse(&self, row: &'static Row, args: &[Bytes]) -> Result<Request, Refused> {
        let settings = self.node.settings.for_streams();
        if settings.is_empty() || !self.node.topology.map().level().has(Feature::StreamSettings) {
            return self.parse_in_database(row, args);
        }
        self.parse_in_database(row, args).map(|request| match request {
            Request::Write(command, block) => Request::Write(settings.attach(command), block),
            other => other,
        })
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
