//! Numbered databases on the plain port: parsing in the selected database, and the slot that routes a command.

use crate::frontend::connection::pipeline::Pipeline;
use crate::frontend::connection::pipeline::outcome::redirect_reply;
use crate::node::Node;
use crate::routing::redirect::Redirect;
use crate::session::Session;
use bytes::Bytes;
use weir_cluster::level::Feature;
use weir_command::table::{Keys, PUBSUB, Row};
use weir_command::{Control, Refused, Request, Standalone, error, parse_as};
use weir_stream::{Database, Reply, Slot};

/// Parses a command as a standalone Redis would if the connection forwards its commands, and as Redis Cluster otherwise.
pub(super) fn parse_in_database(
    node: &Node,
    session: &Session,
    row: &'static Row,
    args: &[Bytes],
) -> Result<Request, Refused> {
    if !session.forwards {
        return parse_as(row, args);
    }
    let map = node.topology.map();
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
    let atomic = session.transaction.is_some();
    let together = &|first, second| !atomic && shard(first) == shard(second);
    Standalone { database: session.current_database(), one_shard: map.shards.len() == 1, atomic, together }
        .parse_with_zero(session.zero, row, args)
}

/// Closes the connection if `plain-database` has changed since it was opened. Otherwise old and new connections of one
/// client's pool would see different data.
pub(crate) fn close_if_plain_database_changed(node: &Node, session: &mut Session, pipeline: &Pipeline) {
    if session.follows_plain_database
        && session.zero != node.settings.database_zero()
        && session.zero != node.plain_database()
    {
        session.closing = true;
        // A blocked command might never finish, so the connection does not wait for its reply.
        if pipeline.has_blocking() {
            session.client.kill();
        }
    }
}

/// The slot that routes a command in databases 1 to 15, each of which keeps all its keys in one slot. Returns `None` in
/// database 0, for a command without keys, and for Pub/Sub, whose channels belong to no database.
pub(super) fn home_slot(session: &Session, row: &Row) -> Option<Slot> {
    session.current_database().home_slot().filter(|_| row.keys != Keys::None && !row.is(PUBSUB))
}

/// The error for a transaction or WATCH whose keys are in several slots. If numbered `databases` are involved, it explains
/// their rule.
pub(crate) fn cross_slot_error(session: &Session, databases: bool) -> Reply {
    match databases {
        true => error(format!(
            "{}. With several shards, a transaction and its watched keys stay in one database from 1 to 15, or in one slot of database 0",
            Redirect::CrossSlot
        )),
        false => redirect_reply(&Redirect::CrossSlot, &session.client),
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

/// The error for a command that is not allowed in a transaction. On the `plain` port, it suggests an alternative.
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
