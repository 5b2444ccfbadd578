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
        /// The name of the user.
        name: Bytes,
        /// The rules, in the order in which they apply.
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
        /// The number of hex digits to generate.
        digits: usize,
    },
    /// LOG.
    Log {
        /// The maximum number of entries to return.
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
    /// Whether the call changes the cluster's users, and so goes through the metadata group.
    pub fn changes(&self) -> bool {
        matches!(self, AclCall::SetUser { .. } | AclCall::DelUser(_))
    }
}

/// The user of connections that did not log in.
pub const DEFAULT: &[u8] = b"default";

/// Whether a name or pattern has a character that would make it ambiguous in a list of rules.
pub fn has_spaces(text: &[u8]) -> bool {
    text.iter().any(|b| b.is_ascii_whitespace() || *b == 0 || *b == 0x0b)
}
