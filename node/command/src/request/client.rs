//! Parsed CLIENT subcommands.

use bytes::Bytes;
use std::time::Duration;
use weir_stream::{Slot, SlotRange};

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
    /// KILL with filters. Returns the number of connections closed.
    Kill(Box<ClientFilter>),
    /// KILL addr:port. Returns OK or an error.
    KillAddress(Box<ClientFilter>),
    /// UNBLOCK.
    Unblock {
        /// Connection.
        id: u64,
        /// Whether the client gets an error, instead of the reply for a timeout.
        error: bool,
    },
    /// PAUSE.
    Pause {
        /// How long the pause lasts.
        limit: Duration,
        /// Whether only writes are paused.
        writes_only: bool,
    },
    /// UNPAUSE.
    Unpause,
    /// REPLY.
    Reply(ReplyMode),
    /// Client-side caching.
    Tracking(TrackingCall),
    /// SESSION.
    #[doc(hidden)]
    Session,
    /// REVOKE.
    #[doc(hidden)]
    Revoke {
        /// The ID that SESSION returned.
        session: u128,
        /// The slot to which the session may have written. `None` stands for the users, functions and settings.
        slot: Option<Slot>,
    },
    /// ADOPT.
    #[doc(hidden)]
    Adopt(Vec<SlotRange>),
}

/// CLIENT REPLY.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplyMode {
    /// Replies are sent.
    On,
    /// Replies are not sent.
    Off,
    /// The next reply is not sent.
    Skip,
}

/// The connection types of CLIENT LIST TYPE.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientType {
    /// A client without subscriptions.
    Normal,
    /// A client with subscriptions.
    PubSub,
    /// A type that never connects to Weir, such as a Redis replica.
    Other,
}

/// Selects connections. All conditions must hold.
#[derive(Debug, Clone, Default)]
pub struct ClientFilter {
    /// The connection has one of these IDs.
    pub ids: Option<Vec<u64>>,
    /// Of this type.
    pub kind: Option<ClientType>,
    /// The client's address is this `ip:port`.
    pub addr: Option<String>,
    /// The server's address is this `ip:port`.
    pub local_addr: Option<String>,
    /// Running as this user.
    pub user: Option<Bytes>,
    /// Whether to exclude the calling connection.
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
