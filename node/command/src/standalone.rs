//! The commands that differ on the plain port, where there are databases and the cluster acts as one server.

use crate::errors::{COPY_REMEDIES, Refused, SHARDED_REMEDIES, SPANS_SHARDS};
use crate::parse::{Parsed, int32, keys, sort};
use crate::request::{Control, Request, ScanCall};
use crate::table::{Row, parse_as};
use bytes::Bytes;
use weir_stream::{Command, Database, Query, Reply, ScanPage};

const OUT_OF_RANGE: &str = "ERR DB index is out of range";
const SAME_OBJECTS: &str = "ERR source and destination objects are the same";

/// Where a command on the plain port runs.
#[derive(Clone, Copy)]
pub struct Standalone<'a> {
    /// The selected database.
    pub database: Database,
    /// The cluster has one shard, which therefore holds all of database 0.
    pub one_shard: bool,
    /// The command is part of a transaction or script, so it cannot be sent to several shards.
    pub atomic: bool,
    /// Whether the command may use these two databases, neither of which is 0, although there are several shards.
    pub together: &'a dyn Fn(Database, Database) -> bool,
}

impl Standalone<'_> {
    /// As [`parse_as`]. A command or query that is returned without a database belongs to the selected one.
    ///
    /// # Errors
    /// The error reply.
    pub fn parse(&self, row: &'static Row, args: &[Bytes]) -> Result<Request, Refused> {
        self.parse_with_zero(Database::ZERO, row, args)
    }

    /// As [`Standalone::parse`], where the database number 0 in an argument stands for `zero`.
    ///
    /// # Errors
    /// The error reply.
    pub fn parse_with_zero(
        &self,
        zero: Database,
        row: &'static Row,
        args: &[Bytes],
    ) -> Result<Request, Refused> {
        let database = self.database;
        let numbered = database != Database::ZERO;
        let request = match row.name {
            "select" => return Ok(Request::Control(Control::Select(number(&args[1], zero)?))),
            "move" => return self.move_key(args, zero),
            "copy" => return self.copy(args, zero),
            "swapdb" => return self.swap(args, zero),
            "sort" | "sort_ro" if numbered || self.one_shard => {
                return sort::in_whole_database(args, row.name == "sort", database);
            }
            "sort" | "sort_ro" => {
                return parse_as(row, args).map_err(|refused| {
                    match sort::in_whole_database(args, row.name == "sort", database).is_ok() {
                        true => Refused::from(format!("{} {SHARDED_REMEDIES}", refused.0)),
                        false => refused,
                    }
                });
            }
            _ => parse_as(row, args)?,
        };
        let read = |query: Query| Request::read(query.in_whole_database(database));
        Ok(match request {
            Request::Control(Control::Flush) if self.atomic && self.one_shard => {
                Request::write(Command::FlushAll.in_whole_database(Database::ZERO))
            }
            // Otherwise the node asks each shard, which also works while slots move.
            Request::Control(call) if numbered || self.atomic && self.one_shard => match call {
                Control::DbSize => read(Query::KeyCount),
                Control::Keys(pattern) => read(Query::Keys { pattern }),
                Control::RandomKey => read(Query::RandomKey),
                Control::Scan(ScanCall { cursor, count, pattern, type_name }) => {
                    read(Query::ScanPage(ScanPage { cursor, count, pattern, type_name }))
                }
                Control::FlushDb => Request::write(Command::Flush.in_whole_database(database)),
                call => Request::Control(call),
            },
            request => request,
        })
    }

    /// Whether a call that was refused in `database` would be valid if one shard held all databases.
    pub fn needs_other_database(database: Database, row: &'static Row, args: &[Bytes]) -> bool {
        let unsharded = Standalone { database, one_shard: true, atomic: false, together: &|_, _| true };
        matches!(row.name, "select" | "move" | "copy" | "swapdb") && unsharded.parse(row, args).is_ok()
    }

    fn move_key(&self, args: &[Bytes], zero: Database) -> Parsed {
        let database = number(&args[2], zero)?;
        if database == self.database {
            return Err(Refused::from(SAME_OBJECTS));
        }
        self.may_combine("MOVE", self.database, database)?;
        Ok(Request::write(Command::Move { key: args[1].clone(), database }))
    }

    fn copy(&self, args: &[Bytes], zero: Database) -> Parsed {
        let (database, replace) = keys::copy_options(args, |arg| number(arg, zero))?;
        let (from, to) = (args[1].clone(), args[2].clone());
        match database.filter(|database| *database != self.database) {
            None if from == to => Err(Refused::from(SAME_OBJECTS)),
            None => Ok(Request::write(Command::Copy { from, to, replace })),
            Some(database) => {
                self.may_combine("COPY", self.database, database)?;
                Ok(Request::write(Command::CopyTo { from, to, database, replace }))
            }
        }
    }

    fn swap(&self, args: &[Bytes], zero: Database) -> Parsed {
        int32(&args[1]).map_err(|_| Refused::from("ERR invalid first DB index"))?;
        int32(&args[2]).map_err(|_| Refused::from("ERR invalid second DB index"))?;
        let (first, second) = (number(&args[1], zero)?, number(&args[2], zero)?);
        if first == second {
            return Ok(Request::Ready(Reply::Ok));
        }
        self.may_combine("SWAPDB", first, second)?;
        Ok(Request::write(Command::SwapDatabases(first, second).in_whole_database(first)))
    }

    fn may_combine(&self, name: &str, first: Database, second: Database) -> Parsed<()> {
        let sharded = first == Database::ZERO || second == Database::ZERO;
        if self.one_shard || !sharded && (self.together)(first, second) {
            return Ok(());
        }
        let why = match () {
            () if sharded => "database 0 is spread over all shards",
            () if self.atomic => "a transaction or script stays in one database",
            () => "they are in different shards (see `weir status`, and `weir slots move --database`)",
        };
        Err(Refused::from(format!("ERR {name} {SPANS_SHARDS} {first} and {second}: {why}. {COPY_REMEDIES}")))
    }
}

fn number(arg: &Bytes, zero: Database) -> Parsed<Database> {
    match u8::try_from(int32(arg)?).ok().and_then(Database::new) {
        Some(Database::ZERO) => Ok(zero),
        database => database.ok_or_else(|| Refused::from(OUT_OF_RANGE)),
    }
}
