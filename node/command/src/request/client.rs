//! Parsed CLIENT subcommands.

use bytes::Bytes;
use std::time::Duration;

/// CLIENT's subcommands.
#[derive(Debug)]
pub enum ClientCall {
    /// ID.
    Id,
    /// INFO.
    Info,
    /// GETNAME.
    GetName,
    /// SETNAME.
    SetName(Bytes),
    /// SETINFO LIB-NAME.
    SetLibraryName(Bytes),
    /// SETINFO LIB-VER.
    SetLibraryVersion(Bytes),
    /// LIST.
    List(Box<ClientFilter>),
    /// KILL with options; answers how many.
    Kill(Box<ClientFilter>),
    /// KILL addr:port; answers OK or an error.
    KillAddress(Box<ClientFilter>),
    /// UNBLOCK.
    Unblock {
        /// Connection.
        id: u64,
        /// With an error instead of as by timeout.
        error: bool,
    },
    /// PAUSE.
    Pause {
        /// From now.
        limit: Duration,
        /// Reads go on.
        writes_only: bool,
    },
    /// UNPAUSE.
    Unpause,
    /// REPLY.
    Reply(ReplyMode),
    /// Client-side caching.
    Tracking(TrackingCall),
}

/// CLIENT REPLY.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplyMode {
    /// Answers are sent.
    On,
    /// Answers are not sent.
    Off,
    /// The next answer is not sent.
    Skip,
}

/// Kinds of connections that CLIENT LIST TYPE tells apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientType {
    /// Every client that listens to nothing.
    Normal,
    /// A client that listens to channels.
    PubSub,
    /// Kinds that do not connect here.
    Other,
}

/// Which connections are meant. All conditions must hold.
#[derive(Debug, Clone, Default)]
pub struct ClientFilter {
    /// One of these numbers.
    pub ids: Option<Vec<u64>>,
    /// Of this type.
    pub kind: Option<ClientType>,
    /// With this other end, `ip:port`.
    pub addr: Option<String>,
    /// With this own end.
    pub local_addr: Option<String>,
    /// Running as this user.
    pub user: Option<Bytes>,
    /// Not the caller.
    pub skip_me: bool,
    /// At least this old, in seconds.
    pub age_s_min: u64,
}

/// The options of CLIENT TRACKING ON.
#[derive(Debug, Clone, Default)]
pub struct TrackingOptions {
    /// The ID of the connection that gets the invalidations.
    pub redirect: Option<i64>,
    /// BCAST.
    pub broadcast: bool,
    /// PREFIX.
    pub prefixes: Vec<Bytes>,
    /// OPTIN.
    pub opt_in: bool,
    /// OPTOUT.
    pub opt_out: bool,
    /// NOLOOP.
    pub no_loop: bool,
}

/// The subcommands for client-side caching.
#[derive(Debug)]
pub enum TrackingCall {
    /// TRACKING ON.
    On(Box<TrackingOptions>),
    /// TRACKING OFF.
    Off,
    /// CACHING YES or NO.
    Caching(bool),
    /// TRACKINGINFO.
    Info,
    /// GETREDIR.
    Redirection,
}
