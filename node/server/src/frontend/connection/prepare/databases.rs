//! Numbered databases on the plain port: parsing in the selected database, and the slot that routes a command.

use crate::frontend::connection::Connection;
use crate::frontend::connection::pipeline::in_flight::redirected;
use crate::routing::forward::lane::Lane;
use crate::routing::redirect::Redirect;
use bytes::Bytes;
use weir_cluster::level::Feature;
use weir_command::table::{Keys, PUBSUB, Row};
use weir_command::{Control, Refused, Request, Standalone, error, parse_as};
use weir_stream::{Database, Reply, Slot};

impl Connection {
    /// The database of the next command. Inside MULTI, that of the last queued SELECT.
    pub(crate) fn database(&self) -> Database {
        let queued = self.session.transaction.as_ref().and_then(|transaction| transaction.database);
        queued.unwrap_or(self.session.database)
    }

    /// Whether this is the plain port of a cluster whose format level has databases.
    pub(crate) fn has_databases(&self) -> bool {
        self.lane.is_some() && self.node.topology.map().level().has(Feature::Databases)
    }

    /// Makes a client port route like the plain port, so that Weir's tools reach every database without one. Commands that are
    /// in flight could be overtaken, so it does nothing while there are any.
    pub(crate) fn start_forwarding(&mut self) {
        if self.lane.is_none() && self.in_flight.is_empty() {
            self.lane = Some(Lane::open(&self.node.forwarder));
        }
    }

    pub(crate) fn parse_in_database(&self, row: &'static Row, args: &[Bytes]) -> Result<Request, Refused> {
        if self.lane.is_none() {
            return parse_as(row, args);
        }
        let map = self.node.topology.map();
        if let Err(upgrade) = map.level().require(Feature::Databases) {
            return parse_as(row, args).map_err(|refused| {
                let selects = row.name == "select" && weir_resp::parse_i64(&args[1]).is_some();
                match selects || Standalone::needs_other_database(Database::ZERO, row, args) {
                    true => Refused::from(format!("ERR DB index is out of range: {upgrade}")),
                    false => refused,
                }
            });
        }
        let shard = |database: Database| map.shard_of(database.home_slot()?).map(|shard| shard.id);
        let atomic = self.session.transaction.is_some();
        let together = &|first, second| !atomic && shard(first) == shard(second);
        Standalone { database: self.database(), one_shard: map.shards.len() == 1, atomic, together }
            .parse_with_zero(self.session.zero, row, args)
    }

    /// Closes the connection once `plain-database` has changed, or one pool would show two sets of data.
    pub(crate) fn follow_plain_database(&mut self) {
        let session = &mut self.session;
        if session.follows_plain_database
            && session.zero != self.node.settings.database_zero()
            && session.zero != self.node.plain_database()
        {
            session.closing = true;
            // A blocked command might never end.
            if self.in_flight.iter().any(|command| command.about.waits) {
                session.client.kill();
            }
        }
    }

    /// The slot of all keys of a command outside database 0. Channels belong to no database.
    pub(crate) fn home_slot(&self, row: &Row) -> Option<Slot> {
        self.database().home_slot().filter(|_| row.keys != Keys::None && !row.is(PUBSUB))
    }

    /// The error for a transaction or WATCH whose keys are in several slots, perhaps of several `databases`.
    pub(crate) fn crossed(&self, databases: bool) -> Reply {
        match databases {
            true => error(format!(
                "{}. With several shards, a transaction and its watched keys stay in one database from 1 to 15, or in one slot of database 0",
                Redirect::CrossSlot
            )),
            false => redirected(&Redirect::CrossSlot, &self.session.client),
        }
    }
}

/// The slot of a request that names no key, but needs a whole database.
pub(crate) fn slot_without_keys(request: &Request) -> Option<Slot> {
    match request {
        Request::Write(command, _) => command.find_slot(|_| true),
        Request::Read(query, _) => query.find_slot(|_| true),
        _ => None,
    }
}

/// The error for a command that cannot be queued. On the `plain` port, it names the way to an equivalent.
pub(crate) fn not_in_transaction(call: &Control, plain: bool) -> Reply {
    let remedy = match call {
        Control::Flush if plain => " while there are several shards. Use FLUSHDB in a database from 1 to 15",
        Control::DbSize | Control::Keys(_) | Control::Scan(_) | Control::RandomKey | Control::FlushDb
            if plain =>
        {
            " while database 0 is sharded. Select a database from 1 to 15, or set plain-database"
        }
        _ => "",
    };
    error(format!("ERR Command not allowed inside a transaction{remedy}"))
}
