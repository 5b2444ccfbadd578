//! Parsed ACL subcommands, and the rules for user names.

use bytes::Bytes;

/// ACL's subcommands.
#[derive(Debug)]
pub enum AclCall {
    /// WHOAMI.
    WhoAmI,
    /// LIST.
    List,
    /// USERS.
    Users,
    /// GETUSER.
    GetUser(Bytes),
    /// SETUSER.
    SetUser {
        /// Which.
        name: Bytes,
        /// In their order.
        rules: Vec<Bytes>,
    },
    /// DELUSER.
    DelUser(Vec<Bytes>),
    /// CAT.
    Categories,
    /// CAT with a category, `@` included.
    Category(&'static str),
    /// GENPASS.
    GenPass {
        /// Length of the answer.
        digits: usize,
    },
    /// LOG.
    Log {
        /// At most so many entries.
        count: usize,
    },
    /// LOG RESET.
    LogReset,
    /// DRYRUN.
    DryRun {
        /// User.
        name: Bytes,
        /// The call to try.
        args: Vec<Bytes>,
    },
}

impl AclCall {
    /// Whether it changes the users of the cluster, which takes a round among the nodes.
    pub fn changes(&self) -> bool {
        matches!(self, AclCall::SetUser { .. } | AclCall::DelUser(_))
    }
}

/// The user of connections that did not log in.
pub const DEFAULT: &[u8] = b"default";

/// Whether a name or pattern could not be told apart in a list of rules.
pub fn has_spaces(text: &[u8]) -> bool {
    text.iter().any(|b| b.is_ascii_whitespace() || *b == 0 || *b == 0x0b)
}
