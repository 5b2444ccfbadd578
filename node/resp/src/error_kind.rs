//! Classifies error replies, so that callers need not match on their text.

use crate::Value;

/// The meaning of an error reply of Weir or Redis.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The slot is served at this address.
    Moved(String),
    /// The user lacks a permission, for the command or inside its script.
    NoPermission,
    /// `AUTH` was sent to a server without a password.
    NoPasswordSet,
    /// The server has reached its connection limit.
    TooManyClients,
    /// The key does not exist.
    NoSuchKey,
    /// The key has another type.
    WrongType,
    /// The function library does not exist.
    NoSuchLibrary,
    /// The server lacks the command.
    UnknownCommand,
    /// The server lacks the subcommand.
    UnknownSubcommand,
    /// The command needs a higher format level.
    NeedsUpgrade,
    /// The command is not allowed on a cluster port.
    ClusterMode,
    /// The connection has not logged in, or its user or password is wrong.
    #[doc(hidden)]
    NotAuthenticated,
    /// The server is in protected mode, and refuses the connection.
    #[doc(hidden)]
    ProtectedMode,
    /// Any other error.
    Other,
    /// The server is out of memory or disk space.
    #[doc(hidden)]
    OutOfMemory,
    /// The server takes no writes, because it is a standby or a replica.
    #[doc(hidden)]
    ReadOnly,
    /// `EXEC` discarded the transaction without running any of its commands.
    #[doc(hidden)]
    TransactionAborted,
    /// The consumer group or its stream does not exist.
    #[doc(hidden)]
    NoGroup,
    /// The consumer group already exists.
    #[doc(hidden)]
    GroupExists,
    /// The command names an ordering key, but the group's policy has no `KEYFIELD`.
    #[doc(hidden)]
    NoOrderingKeys,
    /// An argument is not a stream entry ID.
    #[doc(hidden)]
    InvalidId,
    /// The ID given to `XADD` is not above the stream's last ID.
    #[doc(hidden)]
    IdTooSmall,
    /// The script of an `EVALSHA` is not loaded.
    #[doc(hidden)]
    NoScript,
    /// A `CLUSTER` command was sent to a standalone server or a plain port.
    #[doc(hidden)]
    ClusterDisabled,
    /// A load cannot begin while slots are being migrated.
    #[doc(hidden)]
    SlotsMigrating,
    /// The server lacks an option of `XGROUP POLICY` or `XINFO KEYS`.
    #[doc(hidden)]
    UnknownOption,
    /// A receipt of a guard is no longer valid.
    #[doc(hidden)]
    Stale,
    /// An earlier call has already settled the receipts of a guard.
    #[doc(hidden)]
    Settled,
    /// `XTAKE` named a group whose policy has no `ACKWAIT`.
    #[doc(hidden)]
    NoAckWait,
}

impl ErrorKind {
    /// Classifies a whole reply, including its code.
    pub fn of(reply: &str) -> ErrorKind {
        let (code, text) = reply.split_once(' ').unwrap_or((reply, ""));
        match code {
            "MOVED" => text.split_once(' ').map_or(Self::Other, |(_, to)| Self::Moved(to.to_owned())),
            "NOPERM" => Self::NoPermission,
            "NOAUTH" | "WRONGPASS" => Self::NotAuthenticated,
            "DENIED" => Self::ProtectedMode,
            "WRONGTYPE" => Self::WrongType,
            "OOM" => Self::OutOfMemory,
            "READONLY" => Self::ReadOnly,
            "EXECABORT" => Self::TransactionAborted,
            "NOGROUP" => Self::NoGroup,
            "BUSYGROUP" => Self::GroupExists,
            "STALE" => Self::Stale,
            "SETTLED" => Self::Settled,
            // These three come first, because they repeat the client's arguments.
            "ERR" if text.starts_with("unknown command") => Self::UnknownCommand,
            "ERR" if text.starts_with("unknown subcommand") => Self::UnknownSubcommand,
            "ERR" if text.starts_with("unknown option '") => Self::UnknownOption,
            "ERR" if text.starts_with("syntax error, use XINFO KEYS") => Self::UnknownOption,
            "ERR" if text.starts_with("ACL failure in script") => Self::NoPermission,
            "ERR" if text.starts_with("max number of clients") => Self::TooManyClients,
            "ERR" if text == "no such key" => Self::NoSuchKey,
            "ERR" if text == "Library not found" => Self::NoSuchLibrary,
            "ERR" if text.ends_with("in cluster mode") => Self::ClusterMode,
            "ERR" if text.contains("without any password configured") => Self::NoPasswordSet,
            _ if reply.contains(" needs format level ") => Self::NeedsUpgrade,
            "ERR" if text.starts_with("the group has no keys") => Self::NoOrderingKeys,
            "ERR" if text.starts_with("XTAKE needs a group with ACKWAIT") => Self::NoAckWait,
            "ERR" if text.starts_with("Invalid stream ID") => Self::InvalidId,
            "ERR" if text.contains("equal or smaller") => Self::IdTooSmall,
            "ERR" if text.contains("cluster support disabled") => Self::ClusterDisabled,
            "ERR" if text.starts_with("slots are being migrated") => Self::SlotsMigrating,
            // A script can return an error with this code, which says nothing about the script itself.
            "NOSCRIPT" if text.starts_with("No matching script") => Self::NoScript,
            _ => Self::Other,
        }
    }

    /// Classifies a decoded reply. Returns `None` if it is not an error.
    #[doc(hidden)]
    pub fn of_value(reply: &Value) -> Option<ErrorKind> {
        reply.error().map(|text| Self::of(&String::from_utf8_lossy(text)))
    }

    /// Like [`ErrorKind::of`], but classifies the cause of an `EXECABORT` that includes one in Redis' format.
    #[doc(hidden)]
    pub fn of_cause(reply: &str) -> ErrorKind {
        Self::of(reply.strip_prefix("EXECABORT Transaction discarded because of: ").unwrap_or(reply))
    }

    /// Whether `message` quotes a reply of this kind after other words.
    ///
    /// Kept only because it was released. Use [`ErrorKind::of`] on the reply itself.
    #[doc(hidden)]
    pub fn is_quoted_in(&self, message: &str) -> bool {
        let word_starts = std::iter::once(0).chain(message.match_indices(' ').map(|(at, _)| at + 1));
        word_starts
            .map(|at| &message[at..])
            .filter(|rest| rest.starts_with(|first: char| first.is_ascii_uppercase()))
            .any(|rest| Self::of(rest) == *self)
    }

    /// The command that a [`ErrorKind::NoPermission`] reply names, such as `weir|status`.
    ///
    /// Returns `None` if the user was denied a key or a channel instead.
    #[doc(hidden)]
    pub fn denied_command(reply: &str) -> Option<&str> {
        Some(reply.rsplit_once("run the '")?.1.split_once('\'')?.0)
    }

    /// Whether an [`ErrorKind::UnknownCommand`] reply comes from Weir's Sentinel port.
    #[doc(hidden)]
    pub fn is_from_sentinel_port(reply: &str) -> bool {
        reply.contains("this is the Sentinel port")
    }

    /// Whether the reply redirects the client to another node.
    #[doc(hidden)]
    pub fn is_moved(&self) -> bool {
        matches!(self, Self::Moved(_))
    }

    /// Whether the server's release or format level lacks a subcommand or an option.
    pub fn is_unsupported(&self) -> bool {
        matches!(self, Self::UnknownSubcommand | Self::UnknownOption | Self::NeedsUpgrade)
    }
}

#[cfg(test)]
mod tests {
    use super::ErrorKind::{self, *};
    use crate::Value;

    #[test]
    fn quoted_arguments_do_not_change_the_kind() {
        for (reply, kind) in [
            ("MOVED 5 h:1", Moved("h:1".into())),
            ("MOVED", Other),
            ("ERR no such key", NoSuchKey),
            ("NOGROUP No such key 'a needs format level b'", NoGroup),
            ("NOGROUP No such key 'no such key'", NoGroup),
            ("ERR XSCHEDULE needs format level 7", NeedsUpgrade),
            ("ERR unknown command 'x needs format level 7'", UnknownCommand),
            ("ERR unknown option 'x needs format level 7': XGROUP POLICY takes RESET", UnknownOption),
        ] {
            assert_eq!(ErrorKind::of(reply), kind, "{reply}");
        }
    }

    #[test]
    fn replies_are_classified_by_code_and_text() {
        for (reply, kind) in [
            ("OOM command not allowed when used memory > 'maxmemory'.", OutOfMemory),
            ("READONLY You can't write against a read only replica.", ReadOnly),
            ("EXECABORT Transaction discarded because of previous errors.", TransactionAborted),
            ("NOGROUP No such key 's' or consumer group 'g'", NoGroup),
            ("BUSYGROUP Consumer Group name already exists", GroupExists),
            ("STALE a receipt of the guard is no longer valid", Stale),
            ("SETTLED an earlier call has already settled these receipts", Settled),
            ("ERR XTAKE needs a group with ACKWAIT, which is the length of a lease", NoAckWait),
            ("ERR the group has no keys: set KEYFIELD with XGROUP POLICY, or omit KEY", NoOrderingKeys),
            ("ERR Invalid stream ID specified as stream command argument", InvalidId),
            ("ERR The ID specified in XADD is equal or smaller than the target stream top item", IdTooSmall),
            ("NOSCRIPT No matching script. Please use EVAL.", NoScript),
            ("ERR syntax error, use XINFO KEYS key group [COUNT n]", UnknownOption),
            ("NOSCRIPT returned by a script", Other),
            ("ERR This instance has cluster support disabled", ClusterDisabled),
            ("ERR slots are being migrated: try again when `weir status` shows no migration", SlotsMigrating),
        ] {
            assert_eq!(ErrorKind::of(reply), kind, "{reply}");
            assert_eq!(ErrorKind::of_value(&Value::Error(reply.into())), Some(kind), "{reply}");
        }
        assert_eq!(ErrorKind::of_value(&Value::Int(1)), None);
    }

    #[test]
    fn an_aborted_transaction_has_the_kind_of_its_cause() {
        for (reply, kind) in [
            ("OOM disk full", OutOfMemory),
            ("EXECABORT Transaction discarded because of: OOM disk full", OutOfMemory),
            ("EXECABORT Transaction discarded because of: NOGROUP No such key 'an OOM key'", NoGroup),
            ("EXECABORT Transaction discarded because of previous errors.", TransactionAborted),
        ] {
            assert_eq!(ErrorKind::of_cause(reply), kind, "{reply}");
        }
    }

    #[test]
    fn a_reply_is_found_inside_a_sentence() {
        assert!(
            GroupExists.is_quoted_in("connection lost; then BUSYGROUP Consumer Group name already exists")
        );
        assert!(ReadOnly.is_quoted_in("READONLY You can't write against a read only replica."));
        assert!(!ReadOnly.is_quoted_in("connection lost; then OOM "));
    }

    #[test]
    fn details_are_read_from_a_reply() {
        let denied = "NOPERM User u has no permissions to run the 'weir|status' command";
        assert_eq!(ErrorKind::denied_command(denied), Some("weir|status"));
        assert_eq!(ErrorKind::denied_command("NOPERM No permissions to access a key"), None);

        let sentinel = "ERR unknown command 'weir': this is the Sentinel port; use a Sentinel client";
        assert_eq!(ErrorKind::of(sentinel), UnknownCommand);
        assert!(ErrorKind::is_from_sentinel_port(sentinel));
        assert!(!ErrorKind::is_from_sentinel_port("ERR unknown command 'weir'"));
    }
}
