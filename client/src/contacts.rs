//! The addresses at which the client asks for the slot map.
//!
//! A node that is cut off from its peers lists only itself, so an address outlives the last map that listed it.

use crate::topology::Topology;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_env::time::{Duration, Instant};

/// An address is forgotten when no map has listed it for this long.
const FORGET_AFTER: Duration = Duration::from_secs(60);

/// The seeds at first, and then the nodes of recent maps.
#[derive(Clone)]
pub(crate) struct Contacts(BTreeMap<Arc<str>, Contact>);

#[derive(Clone)]
struct Contact {
    id: Option<Bytes>,
    listed: Instant,
}

impl Contacts {
    pub(crate) fn new(seeds: &[Arc<str>]) -> Contacts {
        let listed = Instant::now();
        Contacts(seeds.iter().map(|seed| (seed.clone(), Contact { id: None, listed })).collect())
    }

    pub(crate) fn addrs(&self) -> impl Iterator<Item = &Arc<str>> {
        self.0.keys()
    }

    /// Adds the nodes of `map`, and forgets those that have been missing for long. Returns `true` if one is new.
    pub(crate) fn update(&mut self, map: &Topology) -> bool {
        let appeared = !map.ids().values().all(|id| self.knows(id));
        for addr in map.nodes() {
            self.0.insert(addr.clone(), Contact { id: map.ids().get(addr).cloned(), listed: Instant::now() });
        }
        self.0.retain(|_, contact| contact.listed.elapsed() < FORGET_AFTER);
        appeared
    }

    /// Returns `true` if another cluster may have taken over `addr`: its `map` has no known node. A seed is
    /// trusted until it has been listed or forgotten.
    pub(crate) fn is_foreign(&self, addr: &str, map: &Topology) -> bool {
        self.0.get(addr).is_none_or(|contact| contact.id.is_some())
            && self.0.values().any(|contact| contact.id.is_some())
            && !map.ids().values().any(|id| self.knows(id))
    }

    fn knows(&self, id: &Bytes) -> bool {
        self.0.values().any(|contact| contact.id.as_ref() == Some(id))
    }
}
