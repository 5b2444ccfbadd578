//! The part of the cluster map that pairs a primary with its standby (ADR 0045). The order of fields and variants is
//! part of format level 7.

use super::ClusterMap;
use crate::acl::user::User;
use crate::functions::Libraries;
use crate::level::Feature;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use weir_stream::SlotRange;
use weir_stream::transfer::{ClockStart, Mode, ShardRole};

/// This cluster's side of a pair.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pairing {
    /// Rises with each change. It is 0 in a cluster that has never been paired.
    pub version: u64,
    /// The position that is reported to the other cluster.
    pub position: Position,
    /// The role that each shard's leader must write to its shard's log.
    pub shard_role: ShardRole,
    /// How to reach the other cluster.
    pub remote: Remote,
    /// The name of the user that the other cluster logs in as. This user is not copied from the primary.
    pub admin: Vec<u8>,
    /// When the cluster was paired, or last stopped taking writes, in Unix milliseconds.
    pub since_ms: u64,
    /// The data that a standby had before its first replication round.
    pub origin: Origin,
    /// The versions of the primary's users and functions that this standby last copied.
    pub catalog_versions: Option<(u64, u64)>,
    /// This cluster's final position in the most recent earlier pair that had a forced takeover. It is kept
    /// to fence that pair's old primary.
    pub forced_earlier: Option<Position>,
    /// Where the cluster's time started at its last promotion. Format level 8 stores it after the other fields.
    #[serde(skip)]
    pub clock_start: ClockStart,
}

/// A cluster's state in a pair. Each cluster makes its decisions from its own position and a possibly
/// outdated position of the other cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Chosen at random for each pair.
    pub pair: u64,
    /// Rises when a cluster takes over. The higher term wins.
    pub term: u64,
    /// The number of the latest switchover attempt. It never falls, not even in a new pair.
    pub attempt: u64,
    /// The role.
    pub role: Role,
    /// How the term began. A replaced cluster uses this to identify its unreplicated keys.
    pub takeover: Option<Takeover>,
}

/// The role of a cluster in its pair.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// It is in no pair, and takes writes.
    #[default]
    Detached,
    /// It is read-only, and the primary has yet to accept it.
    Joining,
    /// It follows the primary.
    Standby,
    /// It follows the primary, and takes over once it has the primary's final state.
    Promoting,
    /// It takes writes, and has a standby.
    Primary,
    /// It has stopped taking writes for a switchover.
    Yielding,
    /// The other cluster was promoted without this one's consent. This cluster keeps its data, read-only.
    Replaced,
}

/// The start of a term.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Takeover {
    /// Whether the other cluster may have writes that the new primary lacks.
    pub forced: bool,
    /// The new primary has every write before this time on the old primary's clock, in Unix milliseconds.
    pub moment_ms: u64,
    /// For each range of slots, the key version up to which the new primary has all changes.
    pub versions: Vec<(SlotRange, u64)>,
}

/// The data of a standby when it began to follow.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// It had no data.
    #[default]
    Empty,
    /// It had every write up to [`Pairing::since_ms`], because it was the primary until then.
    Complete,
    /// It had keys that may differ from the primary's even where their versions are equal.
    Diverged,
    /// It had writes that the primary has lost, and the operator chose to discard them. Needs format level 8.
    Discarded,
}

/// The addresses of the other cluster, and the login there. `Debug` shows neither.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remote {
    /// The cluster's ID.
    pub cluster_id: String,
    /// The operator's `host:port` addresses, which are tried first.
    pub given: Vec<String>,
    /// Whether the advertised addresses of its nodes are tried too.
    pub discovers: bool,
    /// The advertised addresses of its nodes, and the epoch of the cluster map that they came from.
    pub learned: (Vec<String>, u64),
    /// Whether connections use TLS.
    pub tls: bool,
    /// The user and password for AUTH.
    pub login: Option<(String, String)>,
}

/// The users and functions of a primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// As ACL LIST shows them.
    pub users: BTreeMap<Vec<u8>, User>,
    /// The function libraries.
    pub libraries: Libraries,
}

/// A change of the map's [`Pairing`]. It applies only to the version that it is based on, so it can be proposed again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairingChange {
    /// The new state, with the version that it is based on.
    pub pairing: Pairing,
    /// Replaces the functions, and all users except [`Pairing::admin`].
    pub catalog: Option<Catalog>,
}

impl Pairing {
    /// Whether it needs format level 8.
    pub(super) fn has_history(&self) -> bool {
        self.clock_start.epoch > 0 || self.origin == Origin::Discarded
    }

    /// Whether the cluster refuses writes.
    pub fn is_read_only(&self) -> bool {
        self.shard_role.mode != Mode::Writable
    }

    /// Whether clients should go to the other cluster. A primary that yields may still get its role back.
    pub fn is_secondary(&self) -> bool {
        self.is_read_only() && self.position.role != Role::Yielding
    }

    /// Whether a client may change the user of this name.
    pub fn may_change_user(&self, name: &[u8]) -> bool {
        !self.is_read_only() || name == self.admin
    }

    /// Whether this cluster's user `name` is its own, rather than an earlier copy of the primary's user. This
    /// is asked before the first copy of the primary's users. It is true for all users of a new standby.
    /// After a change of roles it is true only for the user that the other cluster did not copy.
    fn has_own_user(&self, name: &[u8]) -> bool {
        let kept = self.remote.login.as_ref().map_or("default", |(user, _)| user);
        self.catalog_versions.is_none() && (self.origin == Origin::Empty || name == kept.as_bytes())
    }
}

impl Remote {
    /// Whether the two differ at most in the learned addresses.
    pub fn is_link_of(&self, other: &Remote) -> bool {
        *self == Remote { learned: self.learned.clone(), ..other.clone() }
    }

    /// Returns the addresses in the order in which they are tried.
    pub fn addresses(&self) -> Vec<&str> {
        let learned = self.learned.0.iter().filter(|one| self.discovers && !self.given.contains(one));
        self.given.iter().chain(learned).map(String::as_str).collect()
    }
}

impl fmt::Debug for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Remote").field("cluster_id", &self.cluster_id).finish_non_exhaustive()
    }
}

impl ClusterMap {
    /// Returns whether anything changed.
    pub(super) fn change_pairing(&mut self, PairingChange { pairing, catalog }: PairingChange) -> bool {
        if !self.level().has(Feature::Standby) || pairing.version != self.pairing.version {
            return false;
        }
        if let Some(Catalog { users, libraries }) = catalog {
            let (displaces, before) = (self.level().has(Feature::Level8), &self.pairing);
            let is_own = |name: &[u8]| displaces && before.has_own_user(name);
            Arc::make_mut(&mut self.users).follow(users, &pairing.admin, is_own);
            Arc::make_mut(&mut self.functions).follow(libraries);
        }
        self.pairing = Arc::new(Pairing { version: pairing.version + 1, ..pairing });
        true
    }
}
