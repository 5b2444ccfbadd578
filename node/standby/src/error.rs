//! Why a call or an operation failed. Between nodes and clusters, an error travels as the text of an error reply.

use weir_cluster::ShardId;
use weir_stream::cold::Unreadable;

/// Why a call or an operation failed. No message names an address or a credential.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    // The receiver acts on these five, and recognizes them by their text. Their texts must not change.
    /// The feed has ended. The standby opens a new one without reporting an error.
    #[error("the primary has ended the feed")]
    Ended,
    /// Key versions cannot show what has changed. The standby opens the feed again, with digests of the
    /// contents instead of fingerprints.
    #[error("key versions do not tell what has changed")]
    ContentsNeeded,
    #[error(
        "the primary has lost writes that the standby has, as after a start from an older copy of its data. To keep them, \
         stop the primary and run `weir standby promote --force`. To discard them, run `weir standby start PRIMARY_URL` on the standby"
    )]
    RolledBack,
    #[error(
        "the primary has too little room under maxmemory for the old values of a slow transfer: raise it, or speed up the link"
    )]
    PrimaryMemory,
    #[error("unreadable standby message: upgrade the standby before the primary")]
    Unsupported,

    // Errors that wrap another error.
    /// Any other error that arrived as text: from another node, from the other cluster, or from the [`Host`](crate::Host).
    #[error("{cause}")]
    Reported { cause: String, is_transient: bool },
    /// See [`Error::permanent`].
    #[error("{0}")]
    Permanent(Box<Error>),

    // The link to the other cluster.
    /// The other cluster does not accept the stored login.
    #[error("{0}")]
    Login(&'static str),
    #[error("no address of the other cluster is known: run `weir standby start`")]
    NoAddress,
    #[error(
        "a rediss:// link needs TLS on both clusters: set tls-port, and a tls-ca-cert-file that trusts the \
         other cluster"
    )]
    TlsNotConfigured,
    #[error(
        "the address is not a client port or plain port of a Weir release with standbys: upgrade that cluster, \
         or use `weir import --follow` for Redis"
    )]
    NotAWeirPort,
    #[error("cannot reach the other cluster ({0}): check its nodes, the network and the addresses")]
    Unreachable(String),
    #[error("the other cluster replied {0}")]
    UnexpectedReply(String),
    #[error(
        "an address of the other cluster leads to a different cluster: if the other was rebuilt, run \
         `weir standby stop`"
    )]
    WrongCluster,
    #[error("the other cluster has left the pair: {remedy}")]
    LeftPair { remedy: &'static str },

    // The state of either cluster.
    /// This cluster's format level is too low for standby replication.
    #[error("{0}")]
    Level(String),
    /// This cluster's format level is too low, worded as a reply to the other cluster.
    #[error("on the other cluster, {0}")]
    OtherLevel(String),
    #[error("this node cannot reach the metadata group's leader: see `weir status`")]
    NoMetadataLeader,
    #[error("the other cluster's metadata group is slow or has no leader")]
    OtherMetadataBusy,
    #[error("the cluster's role has just changed")]
    RoleChanged,
    #[error("the other cluster is not this one's primary: see `weir standby status` there")]
    NotOurPrimary,
    #[error("shard {} has no leader: see `weir status`", .0.0)]
    NoLeader(ShardId),
    #[error("shard {} of the standby has no leader: see `weir status`", .0.0)]
    NoStandbyLeader(ShardId),

    // Feeds.
    /// The node that received the call knows no leader, so the standby tries another address.
    #[error("shard {} of the primary has no leader: see `weir status` there", .0.0)]
    NoPrimaryLeader(ShardId),
    /// The node that serves a feed does not lead the shard, so the standby opens a new feed.
    #[error("shard {} of the primary has no leader: see `weir status` there", .0.0)]
    NotPrimaryLeader(ShardId),
    #[error("a shard's leader on the primary does not reply")]
    PrimaryLeaderSilent,
    #[error("the primary's metadata group has no leader: see `weir status` there")]
    NoPrimaryMetadataLeader,
    #[error("the primary's latest users and functions have not arrived")]
    CatalogBehind,
    #[error("a page of the inventory is missing")]
    MissingPage,
    #[error("a node of the primary has a full disk: enlarge its volume")]
    PrimaryDiskFull,
    #[error("a node {0}")]
    Unreadable(#[from] Unreadable),
    #[error("{0}")]
    MalformedFragments(&'static str),
    #[error(
        "a consumer group of the primary has priorities, a filter, jitter or a replayed dead letter, which the standby \
         lacks below format level 8: upgrade the standby, and run `weir upgrade finalize` there"
    )]
    StandbyLacksScheduler,
    #[error(
        "the primary has job records, runs, a NOOVERLAP series, or a consumer group that keeps a backlog outside its index, which the \
         standby cannot store below format level 9: upgrade the standby, and run `weir upgrade finalize` there"
    )]
    StandbyLacksLevel9,
    #[error(
        "a queue of the primary has state that the standby cannot store below format level 10: upgrade the standby, and run \
         `weir upgrade finalize` there"
    )]
    StandbyLacksLevel10,
    #[error("shard {} of the standby has reached maxmemory: raise it", .0.0)]
    StandbyMemory(ShardId),
    #[error("shard {} of the standby has a full disk: enlarge its volumes, or delete data on the primary", .0.0)]
    StandbyDiskFull(ShardId),
    #[error("shard {} of the standby cannot take an element of this size: delete it on the primary", .0.0)]
    ElementTooLarge(ShardId),
    #[error("shard {} of the standby is overloaded or has no quorum: see `weir status`", .0.0)]
    StandbyUnavailable(ShardId),
    #[error("shard {} of the standby refused a change: {cause}", .shard.0)]
    ChangeRefused { shard: ShardId, cause: Box<Error> },

    // `weir standby start`.
    #[error(
        "a new standby must be empty, and the cluster of --url has keys. --url names the standby, and \
         the argument the primary: are the two swapped? If not, delete the keys"
    )]
    NotEmpty,
    #[error(
        "this cluster is a primary, so the command can only update the link to its own standby. To follow \
         another cluster, run `weir standby stop` first"
    )]
    IsPrimary,
    #[error(
        "the primary has one shard, and this cluster has several. After a switchover, a command, transaction \
         or script in database 0 of the plain port would fail with CROSSSLOT if its keys are in different \
         slots, and a forced promotion could keep half of one. Celery, RQ and arq send such commands. Run \
         `weir rebalance --shards 1` here, or add --accept-crossslot-errors or --yes"
    )]
    CrossSlot,
    #[error("this cluster may have writes that the primary lacks: confirm that they are discarded")]
    DiscardNotConfirmed,
    #[error("this cluster is paired with another one: check the URL, or run `weir standby stop` first")]
    PairedElsewhere,
    #[error(
        "the primary's users and functions would replace those of the standby at once, including the \
         password of `default`: add --yes to accept that"
    )]
    CatalogWouldBeReplaced,
    #[error("the primary's URL leads to this cluster: run the command with the --url of the standby")]
    SameCluster,
    #[error("the primary already has a standby: run `weir standby stop` on the primary first")]
    AlreadyHasStandby,
    #[error("the other cluster is not a primary: see `weir standby status` there")]
    NotAPrimary,
    #[error("without discovery, both clusters need addresses: pass --advertise")]
    AddressesNeeded,
    #[error("at most {addresses_max} addresses, and {bytes_max} bytes for each name or password")]
    AccessTooLarge { addresses_max: usize, bytes_max: usize },
    #[error(
        "the other cluster cannot reach this one, and reports: {0}; pass the addresses at which it can with \
         --advertise"
    )]
    RelinkUnreachable(Box<Error>),
    #[error(
        "the primary cannot reach this cluster, which it must for a switchover: {0}; pass the addresses at \
         which it can with --advertise"
    )]
    StandbyUnreachable(Box<Error>),

    // `weir standby stop`, `promote` and `abort`.
    #[error("a switchover is in progress: let it finish, or run `weir standby abort`")]
    SwitchoverInProgress,
    #[error("the standby is repairing a difference: see `weir standby status`")]
    Repairing,
    #[error("the standby is more than 2 s behind: see `weir standby status`")]
    LagTooHigh,
    #[error("the first copy is not complete: `weir standby stop` makes the cluster writable without it")]
    FirstCopyIncomplete,
    #[error("this cluster is handing over: `weir standby abort` keeps it the primary")]
    HandingOver,
    #[error("this cluster is not a standby: see `weir standby status`")]
    NotAStandby,
    #[error("it is now in another pair")]
    InAnotherPair,
    #[error("a switchover needs the primary: {0}. If it is lost, use --force")]
    SwitchoverNeedsPrimary(Box<Error>),
    #[error("a switchover needs the link in both directions, and the primary reports: {0}")]
    SwitchoverNeedsReverseLink(Box<Error>),
    #[error("the standby may have taken over, and only it can tell: {0}. If it is lost, use --force")]
    AbortNeedsStandby(Box<Error>),

    // `weir standby verify`.
    #[error(
        "verification needs format level 8 on both clusters: upgrade them, and run `weir upgrade finalize` on each"
    )]
    VerifyNeedsLevel8,
    #[error("there is no standby that follows a primary: see `weir standby status`")]
    NothingToVerify,
}

impl Error {
    /// Whether the same call may succeed later, or at another address.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(
            self,
            Error::Reported { is_transient: true, .. }
                | Error::Unreachable(_)
                | Error::UnexpectedReply(_)
                | Error::WrongCluster
                | Error::NoMetadataLeader
                | Error::OtherMetadataBusy
                | Error::RoleChanged
                | Error::NoLeader(_)
                | Error::NoStandbyLeader(_)
                | Error::NoPrimaryLeader(_)
                | Error::PrimaryLeaderSilent
                | Error::NoPrimaryMetadataLeader
                | Error::CatalogBehind
                | Error::Repairing
                | Error::LagTooHigh
        )
    }

    /// Makes an error permanent, so that an operator does not wait for retries when an address is wrong.
    pub(crate) fn permanent(self) -> Error {
        Error::Permanent(Box::new(self))
    }

    /// The complete error reply.
    #[doc(hidden)]
    pub fn into_reply(self) -> String {
        format!("{} {self}", if self.is_transient() { "TRYAGAIN" } else { "ERR" })
    }

    /// Decodes the result of [`Error::into_reply`]. Returns `None` if the reply has another code, or none.
    ///
    /// The released protocol carries errors only as text, so this is the one place that turns such text into a type.
    pub(crate) fn decode(reply: &str) -> Option<Error> {
        match reply.split_once(' ')? {
            ("TRYAGAIN", cause) => Some(Error::Reported { cause: cause.to_owned(), is_transient: true }),
            ("ERR", cause) => Some(Error::from_cause(cause)),
            _ => None,
        }
    }

    /// As [`Error::decode`], but treats any other reply as a permanent failure.
    pub(crate) fn from_reply(reply: &str) -> Error {
        Error::decode(reply).unwrap_or_else(|| Error::from_cause(reply))
    }

    /// Decodes the text of a permanent error.
    fn from_cause(cause: &str) -> Error {
        let known = [
            Error::Ended,
            Error::ContentsNeeded,
            Error::RolledBack,
            Error::PrimaryMemory,
            Error::Unsupported,
        ];
        known
            .into_iter()
            .find(|known| known.to_string() == cause)
            .unwrap_or_else(|| Error::Reported { cause: cause.to_owned(), is_transient: false })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_keeps_its_text_and_its_transience_on_the_wire() {
        for error in [Error::RoleChanged, Error::NotEmpty, Error::RoleChanged.permanent()] {
            let reply = error.clone().into_reply();
            let decoded = Error::decode(&reply).unwrap();
            assert_eq!(decoded.is_transient(), error.is_transient());
            assert_eq!(decoded.into_reply(), reply);
        }
        assert_eq!(Error::decode(&Error::Ended.into_reply()), Some(Error::Ended));
        assert_eq!(Error::decode("still starting"), None);
    }
}
