//! Parsed EVAL, FCALL and SCRIPT commands.

use bytes::Bytes;
use std::sync::Arc;
use weir_stream::Reply;

/// EVAL, EVALSHA, FCALL or one of their read-only forms.
#[derive(Debug)]
pub struct ScriptCall {
    /// The script or function to run.
    pub text: Text,
    /// `KEYS`.
    pub keys: Vec<Bytes>,
    /// `ARGV`.
    pub args: Vec<Bytes>,
    /// Whether writes are forbidden.
    pub read_only: bool,
}

/// How a call identifies its script.
#[derive(Debug)]
pub enum Text {
    /// EVAL: the text.
    Given(Bytes),
    /// EVALSHA: the SHA-1 of a cached script.
    Named(Bytes),
    /// FCALL: the name of a function.
    Function(Bytes),
}

impl Text {
    /// Looks up the script in `cache`.
    ///
    /// # Errors
    /// The error reply for an unknown script, or for a malformed `#!` line.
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
    /// Whether the call changes the cluster's scripts, and so goes through the metadata group.
    pub fn changes(&self) -> bool {
        matches!(self, Scripting::Load(_) | Scripting::Flush)
    }
}
