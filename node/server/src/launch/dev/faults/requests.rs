//! Follows the commands of one connection, and says what each means for the faults.

use bytes::Bytes;
use weir_command::table::{self, WRITE};
use weir_resp::Value;
use weir_stream::Database;

pub(super) const SCRIPTS: [&str; 3] = ["eval", "evalsha", "fcall"];
/// After these, replies no longer match commands one to one.
const UNPAIRED: [&str; 8] = [
    "subscribe",
    "psubscribe",
    "ssubscribe",
    "unsubscribe",
    "punsubscribe",
    "sunsubscribe",
    "monitor",
    "client|reply",
];

/// A command that may change a key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Write {
    /// The name in the command table.
    pub(super) name: &'static str,
    pub(super) key: Bytes,
    pub(super) words: Vec<Bytes>,
    /// Its position in the transaction.
    position: Option<usize>,
}

/// One write, or the writes of one transaction.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Operation {
    pub(super) database: Database,
    /// Never empty.
    pub(super) writes: Vec<Write>,
    /// Its client is one of Weir's own, whose scripts are safe to repeat.
    pub(super) has_session: bool,
}

/// One way in which clients use a stream.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StreamUse {
    pub(super) database: Database,
    command: &'static str,
    key: Vec<u8>,
    /// The group, or whether an XADD has `IDMP`.
    variant: Vec<u8>,
}

/// What the reply to a command will be.
pub(super) enum Expected {
    Other,
    Result(Operation),
    /// That of a flush of this database, or of all.
    Flush(Option<Database>),
    /// Replies cannot be followed from here on.
    Unpaired,
}

/// A command that finishes jobs.
pub(super) struct Acknowledgement {
    pub(super) name: &'static str,
    pub(super) key: Bytes,
    pub(super) stream_use: StreamUse,
    /// The entry ID of the first job.
    pub(super) id: String,
    /// The command that returns the first job to its group, without counting the attempt.
    pub(super) release: Vec<Bytes>,
}

pub(super) struct Requests {
    zero: Database,
    database: Database,
    has_session: bool,
    /// The number of queued commands, and the writes among them.
    transaction: Option<(usize, Vec<Write>)>,
}

impl Requests {
    /// The client knows `zero` as database 0.
    pub(super) fn new(zero: Database) -> Requests {
        Requests { zero, database: zero, has_session: false, transaction: None }
    }

    pub(super) fn database(&self) -> Database {
        self.database
    }

    pub(super) fn is_in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    pub(super) fn next(&mut self, words: Vec<Bytes>) -> Expected {
        let Ok(row) = table::resolve(&words) else { return Expected::Other };
        let position = self.transaction.as_ref().map(|(queued, _)| *queued);
        let mut writes = Vec::new();
        match row.name {
            name if UNPAIRED.contains(&name) => return Expected::Unpaired,
            "multi" => {
                self.transaction.get_or_insert_default();
                return Expected::Other;
            }
            "exec" => writes = self.transaction.take().map(|(_, writes)| writes).unwrap_or_default(),
            "flushall" | "flushdb" => {
                self.transaction.iter_mut().for_each(|(queued, _)| *queued += 1);
                return Expected::Flush((row.name == "flushdb").then_some(self.database));
            }
            "discard" => self.transaction = None,
            "reset" => *self = Requests::new(self.zero),
            "client|session" => self.has_session = true,
            "select" => {
                let number = weir_resp::parse_i64(&words[1]).and_then(|number| u8::try_from(number).ok());
                let selected = number.and_then(Database::new).unwrap_or(self.database);
                self.database = if number == Some(0) { self.zero } else { selected };
            }
            name if row.is(WRITE) || SCRIPTS.contains(&name) => {
                let key = row.key_positions(&words).next().and_then(|at| words.get(at)).cloned();
                writes.extend(key.map(|key| Write { name, key, words, position }));
            }
            _ => {}
        }
        if let Some((queued, earlier)) = &mut self.transaction {
            *queued += 1;
            earlier.append(&mut writes);
        }
        match writes.is_empty() {
            true => Expected::Other,
            false => {
                Expected::Result(Operation { database: self.database, writes, has_session: self.has_session })
            }
        }
    }
}

impl Operation {
    /// The name of its command.
    pub(super) fn name(&self) -> &'static str {
        if self.writes[0].position.is_some() { "exec" } else { self.writes[0].name }
    }

    /// How it adds or delivers jobs, if it does.
    pub(super) fn stream_use(&self) -> Option<StreamUse> {
        self.writes.iter().find_map(|write| {
            let variant = match write.name {
                "xadd" => vec![u8::from(write.is_idempotent_append())],
                "xsubmit" | "xreadgroup" | "xtake" => write.words[2].to_vec(),
                _ => return None,
            };
            Some(StreamUse { database: self.database, command: write.name, key: write.key.to_vec(), variant })
        })
    }

    /// False after an error, or if there was nothing to deliver.
    pub(super) fn has_effect(&self, reply: &Value) -> bool {
        let has_entries =
            |entries: Option<&Value>| entries.is_some_and(|entries| !entries.items().is_empty());
        match (self.name(), reply) {
            ("exec", _) => reply.array().is_some(),
            _ if !self.writes[0].has_effect(reply) => false,
            ("xsettle", _) => reply.items().iter().any(|word| word.bytes().is_some_and(|word| word == "ok")),
            // With another ID, it only repeats what the consumer already has.
            ("xreadgroup", _) => self.writes[0].words.last().is_some_and(|id| &id[..] == b">"),
            ("xautoclaim", _) => has_entries(reply.items().get(1)),
            ("xtake" | "xclaim", _) => has_entries(Some(reply)),
            _ => true,
        }
    }
}

impl Write {
    pub(super) fn has_word(&self, word: &str) -> bool {
        self.words.iter().skip(2).any(|other| other.eq_ignore_ascii_case(word.as_bytes()))
    }

    pub(super) fn is_idempotent_append(&self) -> bool {
        self.name == "xadd" && (self.has_word("IDMP") || self.has_word("IDMPAUTO"))
    }

    /// Whether this reply shows that it may have changed something.
    pub(super) fn has_effect(&self, reply: &Value) -> bool {
        let returns_anything = SCRIPTS.contains(&self.name)
            || self.name == "getset"
            || self.name == "set" && self.has_word("GET");
        reply.error().is_none() && (returns_anything || !reply.is_nil())
    }

    /// Whether it shows that the pending entries of its stream are delivered again.
    pub(super) fn reclaims(&self) -> bool {
        matches!(self.name, "xclaim" | "xautoclaim" | "xgroup|policy")
            || self.name == "xreadgroup" && self.has_word("CLAIM")
    }

    /// Its part of the reply to its operation.
    pub(super) fn reply_in<'a>(&self, reply: &'a Value) -> Option<&'a Value> {
        self.position.map_or(Some(reply), |at| reply.items().get(at))
    }
}

impl Acknowledgement {
    pub(super) fn has_receipts(&self) -> bool {
        self.name == "xsettle"
    }

    pub(super) fn of(words: &[Bytes], database: Database) -> Option<Acknowledgement> {
        let name = table::resolve(words).ok()?.name;
        let find =
            |word: &str| words.iter().skip(3).rposition(|other| other.eq_ignore_ascii_case(word.as_bytes()));
        let is_done = || words[3..].iter().take(2).any(|word| word.eq_ignore_ascii_case(b"DONE"));
        let (jobs, command, list) = match name {
            "xack" => (&words[3..], "XNACK", "IDS"),
            "xackdel" => (words.get(find("IDS")? + 5..)?, "XNACK", "IDS"),
            "xsettle" if is_done() => (words.get(find("RECEIPTS")? + 5..)?, "XSETTLE", "RECEIPTS"),
            _ => return None,
        };
        let (key, group, first) = (words[1].clone(), words[2].clone(), jobs.first()?.clone());
        let id = String::from_utf8_lossy(first.split(|byte| *byte == b':').next()?).into_owned();
        let stream_use = StreamUse { database, command: name, key: key.to_vec(), variant: group.to_vec() };
        let release =
            vec![command.into(), key.clone(), group, "SILENT".into(), list.into(), "1".into(), first];
        Some(Acknowledgement { name, key, stream_use, id, release })
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    fn words(command: &str) -> Vec<Bytes> {
        command.split(' ').map(|word| Bytes::from(word.to_owned())).collect()
    }

    /// The operation of the last of the commands, which are separated by commas.
    pub(in super::super) fn operation(commands: &str) -> Option<Operation> {
        let mut requests = Requests::new(Database::ZERO);
        let expected: Vec<_> = commands.split(", ").map(|command| requests.next(words(command))).collect();
        if let Some(Expected::Result(operation)) = expected.into_iter().next_back() {
            Some(operation)
        } else {
            None
        }
    }

    #[test]
    fn a_transaction_is_one_operation_whose_writes_find_their_replies() {
        let exec = operation("SELECT 3, MULTI, GET a, INCR b, EXEC").unwrap();
        assert_eq!((exec.name(), exec.database.number(), &exec.writes[0].key[..]), ("exec", 3, &b"b"[..]));
        assert_eq!(
            exec.writes[0].reply_in(&Value::Array(vec![Value::Null, Value::Int(7)])),
            Some(&Value::Int(7))
        );
        for commands in ["GET a", "FLUSHALL", "XADD", "MULTI, INCR a", "MULTI, INCR a, DISCARD, EXEC"] {
            assert_eq!(operation(commands), None, "{commands}");
        }
    }

    #[test]
    fn nil_is_an_effect_only_of_commands_that_can_return_anything() {
        let effects = |commands| operation(commands).unwrap().has_effect(&Value::Null);
        assert_eq!(["EVAL x 1 k", "SET k v GET"].map(effects), [true; 2]);
        assert_eq!(["LPOP k", "SET k v NX", "MULTI, EVAL x 1 k, EXEC"].map(effects), [false; 3]);
    }

    #[test]
    fn an_acknowledgement_releases_its_first_job() {
        let release =
            |command| Acknowledgement::of(&words(command), Database::default()).map(|found| found.release);
        assert_eq!(release("xack s g 1-1 2-2"), Some(words("XNACK s g SILENT IDS 1 1-1")));
        assert_eq!(release("XACKDEL s g ACKED IDS 1 1-1"), Some(words("XNACK s g SILENT IDS 1 1-1")));
        let settle = Some(words("XSETTLE s g SILENT RECEIPTS 1 1-1:4"));
        assert_eq!(release("XSETTLE s g GUARD DONE NOTE a receipts RECEIPTS 1 1-1:4"), settle);
        for command in
            ["XSETTLE s g RENEW RECEIPTS 1 1-1:4", "XSETTLE s g DONE RECEIPTS", "XACK s g", "GET k"]
        {
            assert_eq!(release(command), None, "{command}");
        }
    }
}
