//! The connection that callers provide, and helpers for its replies.

use bytes::Bytes;
use std::fmt;
use weir_resp::Value;

/// Runs commands in one database, in RESP2 or RESP3.
pub trait Connection {
    /// An error reply, or a failure of the connection.
    type Error: From<UnexpectedReply>;

    /// Sends a command and returns its reply. Every command of this module may be sent again after a lost reply.
    fn call(&mut self, command: Command) -> impl Future<Output = Result<Value, Self::Error>> + Send;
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
