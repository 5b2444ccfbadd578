//! Divides the requests of a round into groups, each of which becomes one command of the log.

use crate::request::{ConnectionId, ScriptRequest};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use weir_script::Reach;

/// Requests that run one after another, and the keys that they may touch.
pub(crate) type Requests = (Reach, VecDeque<ScriptRequest>);

/// The requests of one round, by group. The groups run in this order.
#[derive(Default)]
pub(crate) struct Round {
    pub(crate) groups: Vec<Requests>,
    /// The connections that have scripts in several groups.
    pub(crate) chained: BTreeSet<ConnectionId>,
}

impl Round {
    /// Makes as few groups as keep the order within each reach and within each connection.
    pub(crate) fn of(requests: VecDeque<ScriptRequest>) -> Round {
        if requests.iter().any(|request| request.reach == Reach::Shard) {
            return Round { groups: vec![(Reach::Shard, requests)], chained: BTreeSet::new() };
        }
        let mut round = Round::default();
        let (mut last_of_reach, mut last_of_connection) = (BTreeMap::new(), BTreeMap::new());
        for request in requests {
            let reach = request.reach;
            let earliest = request.connection.and_then(|id| last_of_connection.get(&id).copied());
            let at =
                last_of_reach.get(&reach).copied().filter(|at| Some(*at) >= earliest).unwrap_or_else(|| {
                    last_of_reach.insert(reach, round.groups.len());
                    round.groups.push((reach, VecDeque::new()));
                    round.groups.len() - 1
                });
            if let Some(id) = request.connection.filter(|_| earliest != Some(at))
                && last_of_connection.insert(id, at).is_some()
            {
                round.chained.insert(id);
            }
            round.groups[at].1.push_back(request);
        }
        round
    }

    /// Whether a connection has scripts in several groups. A reach may then have several groups too, and no group may
    /// take effect unless all before it have.
    pub(crate) fn is_chained(&self) -> bool {
        !self.chained.is_empty()
    }

    /// Removes the empty groups, and returns those that must run on their own because `is_alone` holds for their first
    /// request. A chained round gives up only its first group. It ends before any other, and adds the rest to `later`.
    pub(crate) fn take_alone(
        &mut self,
        is_alone: impl Fn(&ScriptRequest) -> bool,
        later: &mut VecDeque<ScriptRequest>,
    ) -> Vec<Requests> {
        self.groups.retain(|(_, requests)| !requests.is_empty());
        let starts_alone = |(_, requests): &Requests| requests.front().is_some_and(&is_alone);
        if self.is_chained()
            && let Some(at) = self.groups.iter().position(starts_alone)
        {
            later.extend(self.groups.drain(at.max(1)..).flat_map(|(_, requests)| requests));
        }
        self.groups.extract_if(.., |group| starts_alone(group)).collect()
    }

    pub(crate) fn into_requests(self) -> impl Iterator<Item = ScriptRequest> {
        self.groups.into_iter().flat_map(|(_, requests)| requests)
    }
}
