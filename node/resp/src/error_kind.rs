//! Classifies error replies, so that callers need not match on their text.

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
            // These two come first, because they repeat the client's arguments.
            "ERR" if text.starts_with("unknown command") => Self::UnknownCommand,
            "ERR" if text.starts_with("unknown subcommand") => Self::UnknownSubcommand,
            "ERR" if text.starts_with("ACL failure in script") => Self::NoPermission,
            "ERR" if text.starts_with("max number of clients") => Self::TooManyClients,
            "ERR" if text == "no such key" => Self::NoSuchKey,
            "ERR" if text == "Library not found" => Self::NoSuchLibrary,
            "ERR" if text.ends_with("in cluster mode") => Self::ClusterMode,
            "ERR" if text.contains("without any password configured") => Self::NoPasswordSet,
            _ if reply.contains(" needs format level ") => Self::NeedsUpgrade,
            _ => Self::Other,
        }
    }

    /// Whether the server's release or format level lacks a subcommand.
    pub fn is_unsupported(&self) -> bool {
        matches!(self, Self::UnknownSubcommand | Self::NeedsUpgrade)
    }
}

#[cfg(test)]
mod tests {
    use super::ErrorKind::{self, *};

    #[test]
    fn quoted_arguments_do_not_change_the_kind() {
        for (reply, kind) in [
            ("MOVED 5 h:1", Moved("h:1".into())),
            ("MOVED", Other),
            ("ERR no such key", NoSuchKey),
            ("NOGROUP No such key 'no such key'", Other),
            ("ERR XSCHEDULE needs format level 7", NeedsUpgrade),
            ("ERR unknown command 'x needs format level 7'", UnknownCommand),
        ] {
            assert_eq!(ErrorKind::of(reply), kind, "{reply}");
        }
    }
}
