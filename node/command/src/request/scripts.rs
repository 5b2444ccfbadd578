//! Parsed EVAL, FCALL and SCRIPT commands.

use bytes::Bytes;
use std::sync::Arc;
use weir_stream::Reply;

/// EVAL and its like.
#[derive(Debug)]
pub struct ScriptCall {
    /// What runs.
    pub text: Text,
    /// `KEYS`.
    pub keys: Vec<Bytes>,
    /// `ARGV`.
    pub args: Vec<Bytes>,
    /// It may not write.
    pub read_only: bool,
}

/// How a call tells its script.
#[derive(Debug)]
pub enum Text {
    /// EVAL: the text.
    Given(Bytes),
    /// EVALSHA: the name of a text that was seen before.
    Named(Bytes),
    /// FCALL: the name of a function.
    Function(Bytes),
}

impl Text {
    /// The script.
    ///
    /// # Errors
    /// What the client is answered: nobody knows it here, or its first line makes no sense.
    pub fn source<C: ScriptCache>(&self, cache: &C) -> Result<C::Source, Reply> {
        cache.resolve(self)
    }
}

/// Finds the script that a call refers to.
pub trait ScriptCache {
    /// A script that is ready to run.
    type Source;

    /// See [`Text::source`].
    ///
    /// # Errors
    /// The error reply for an unknown or malformed script.
    fn resolve(&self, text: &Text) -> Result<Self::Source, Reply>;
}

impl<C: ScriptCache> ScriptCache for Arc<C> {
    type Source = C::Source;

    fn resolve(&self, text: &Text) -> Result<C::Source, Reply> {
        C::resolve(self, text)
    }
}

/// SCRIPT's subcommands.
#[derive(Debug)]
pub enum Scripting {
    /// LOAD.
    Load(Bytes),
    /// EXISTS.
    Exists(Vec<Bytes>),
    /// FLUSH.
    Flush,
    /// KILL.
    Kill,
}

impl Scripting {
    /// Whether it changes what the cluster knows, which takes a round among the nodes.
    pub fn changes(&self) -> bool {
        matches!(self, Scripting::Load(_) | Scripting::Flush)
    }
}
