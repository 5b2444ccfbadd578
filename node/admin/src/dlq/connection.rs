//! The connection that callers provide, and helpers for its replies.

use crate::Name;
use bytes::Bytes;
use std::fmt;
use weir_resp::{ErrorKind, Value};

/// Runs commands in one database, in RESP2 or RESP3.
pub trait Connection {
    /// An error reply, or a failure of the connection.
    type Error: From<UnexpectedReply>;

    /// Sends a command and returns its reply. After a lost reply, it may be sent again if [`Command::is_repeatable`].
    fn call(&mut self, command: Command) -> impl Future<Output = Result<Value, Self::Error>> + Send;

    /// Classifies an error reply. Any other failure is [`ErrorKind::Other`].
    #[doc(hidden)]
    fn error_kind(_error: &Self::Error) -> ErrorKind {
        ErrorKind::Other
    }
}

/// A command, with its keys set apart for routing.
#[derive(Debug, Clone, Default)]
pub struct Command {
    /// The command and its subcommand, separated by a space.
    pub name: &'static str,
    /// The arguments before the keys.
    pub before: Vec<Bytes>,
    /// The keys.
    pub keys: Vec<Bytes>,
    /// The arguments after the keys.
    pub after: Vec<Bytes>,
    /// Whether it may change data.
    pub writes: bool,
}

impl Command {
    /// A read whose first argument is its key.
    pub(crate) fn read(name: &'static str, key: &Bytes, after: impl IntoIterator<Item = Bytes>) -> Command {
        Command { name, keys: vec![key.clone()], after: Vec::from_iter(after), ..Command::default() }
    }

    /// A write whose first argument is its key.
    pub(crate) fn write(name: &'static str, key: &Name, after: Vec<Bytes>) -> Command {
        Command { name, before: Vec::new(), keys: vec![key.into()], after, writes: true }
    }

    /// Whether a second run is harmless. A second XNACK could end another worker's attempt.
    pub fn is_repeatable(&self) -> bool {
        !matches!(self.name, "XADD" | "XNACK" | "XSCHEDULE CANCEL")
    }

    /// The name and all arguments, in order.
    pub fn into_words(self) -> Vec<Bytes> {
        self.name.split(' ').map(Bytes::from).chain(self.before).chain(self.keys).chain(self.after).collect()
    }
}

/// A reply that does not have the shape of its command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnexpectedReply;

impl fmt::Display for UnexpectedReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("cannot read a reply of the server: use that node's version of weir")
    }
}

impl std::error::Error for UnexpectedReply {}

pub(crate) fn text(argument: impl fmt::Display) -> Bytes {
    argument.to_string().into()
}

pub(crate) fn array(value: &Value) -> Result<&[Value], UnexpectedReply> {
    value.array().ok_or(UnexpectedReply)
}

pub(crate) fn string(value: &Value) -> Result<&Bytes, UnexpectedReply> {
    value.bytes().ok_or(UnexpectedReply)
}

/// Alternating names and values.
pub(crate) fn pairs(value: &Value) -> Result<Vec<(Bytes, Bytes)>, UnexpectedReply> {
    let pair = |pair: &[Value; 2]| Ok((string(&pair[0])?.clone(), string(&pair[1])?.clone()));
    array(value)?.as_chunks::<2>().0.iter().map(pair).collect()
}

/// `None` unless it is an integer from 0.
pub(crate) fn number(value: &Value) -> Option<u64> {
    if let Value::Int(number) = value { u64::try_from(*number).ok() } else { None }
}

/// A value of a map, in RESP2 or RESP3.
pub(crate) fn field<'a>(map: &'a Value, wanted: &str) -> Option<&'a Value> {
    let is_wanted = |name: &Value| name.bytes().is_some_and(|name| name == wanted);
    match map {
        Value::Map(pairs) => pairs.iter().find(|(name, _)| is_wanted(name)).map(|(_, value)| value),
        flat => flat.array()?.as_chunks::<2>().0.iter().find(|pair| is_wanted(&pair[0])).map(|pair| &pair[1]),
    }
}

pub(crate) fn number_in(map: &Value, name: &str) -> Option<u64> {
    number(field(map, name)?)
}

pub(crate) fn name_in(map: &Value, name: &str) -> Option<Name> {
    Some(field(map, name)?.bytes()?[..].into())
}
