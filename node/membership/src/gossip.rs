//! Spreads addresses and committed maps without a quorum.
//!
//! A node that was down may not know the current meta leader's key, and nodes that have moved cannot elect a leader
//! until they find each other.

use crate::contacts::introduce;
use crate::context::{Context, QUICK, SLOW};
use crate::messages::{decode, encode};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::admission::Refusal;
use weir_cluster::level::Feature;
use weir_cluster::local::Contact;
use weir_cluster::map::membership::NodeState;
use weir_cluster::map::{ClusterMap, decode_map, encode_map};
use weir_cluster::rpc::Rpc;
use weir_env::time::sleep;
use weir_raft::{CallFrom, Error, NodeId};

const INTERVAL: Duration = Duration::from_secs(1);
const REMOVAL_POLL: Duration = Duration::from_millis(50);
/// The longest time that a key from [`Message::Members`] is trusted without a map that confirms it.
const PROVISIONAL: Duration = Duration::from_secs(10);
/// A newer map usually arrives through the meta group within this time.
const REPLICATION_DELAY: Duration = Duration::from_millis(100);

#[derive(Serialize, Deserialize)]
enum Message {
    /// The caller's peer address. Returns the membership version.
    Here(Option<String>),
    /// Returns the encoded map.
    Map,
    /// The members of the cluster with this ID, for a node that knows none of them. Needs only the credential for joining.
    Members(String, Vec<Contact>),
}

/// Why a gossip call is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GossipError {
    #[error("{0}")]
    Malformed(Refusal),
    #[error("not a member of this cluster")]
    NotMember,
}

/// Handles [`Rpc::Gossip`].
pub(crate) fn serve(context: &Context, from: &CallFrom, payload: &[u8]) -> Result<Bytes, GossipError> {
    match decode(payload).map_err(GossipError::Malformed)? {
        Message::Members(cluster_id, members) => {
            let last = last_known(context);
            // Until authentication is enforced, any caller counts as having the credential for joining. The
            // list is therefore trusted only once authentication is required.
            if context
                .dir
                .read(|stored| stored.requires_authentication() && stored.identity.cluster_id() == cluster_id)
            {
                introduce(&context.peers, members.iter().filter(|member| member.number > last));
            }
            Ok(Bytes::new())
        }
        _ if !from.verified => Err(GossipError::NotMember),
        Message::Here(address) => {
            address.into_iter().for_each(|address| context.peers.set_addr(from.node, address));
            Ok(encode(&context.map().membership.version))
        }
        Message::Map => Ok(encode_map(&context.map()).into()),
    }
}

/// The highest node number in the map or among the stored contacts.
fn last_known(context: &Context) -> NodeId {
    let stored = context.dir.read(|stored| stored.local.contacts.iter().map(|contact| contact.number).max());
    context.map().membership.last_number.max(stored.unwrap_or(0))
}

/// Drops keys that no map has confirmed. Otherwise they would outlast the password that introduced them.
pub(crate) async fn expire_provisional_keys(context: &Context) {
    loop {
        sleep(PROVISIONAL).await;
        if context.map().level().has(Feature::PeerAuthentication) {
            let last = last_known(context);
            context.peers.forget_keys_above(last);
            // A newer map may have arrived in between.
            introduce(
                &context.peers,
                Contact::all(&context.map()).iter().filter(|contact| contact.number > last),
            );
        }
    }
}

/// Returns when this node learns that it was removed. `address` returns its peer address, once that is known.
pub(crate) async fn run(context: &Context, address: impl Fn() -> Option<String>) {
    let mut found = BTreeSet::new();
    while !context.map().is_removed(context.me()) {
        let (level, mut contacts) =
            context.dir.read(|stored| (stored.identity.level(), stored.local.contacts.clone()));
        contacts.retain(|contact| contact.number != context.me() && level.has(Feature::Membership));
        found.retain(|node| contacts.iter().any(|contact| contact.number == *node));
        let here = encode(&Message::Here(address()));
        let calls = contacts
            .iter()
            .map(|to| context.peers.call(to.number, Rpc::Gossip.number(), here.clone(), QUICK));
        let mut newest = (0, context.me());
        for (contact, reply) in contacts.iter().zip(join_all(calls).await) {
            match reply {
                Ok(version) => {
                    found.insert(contact.number);
                    newest = newest.max((decode(&version).unwrap_or(0), contact.number));
                }
                Err(Error::Removed) => return,
                Err(error) => {
                    if matches!(error, Error::Refused { .. }) && contact.number < context.me() {
                        send_members(context, contact).await;
                    }
                    if !found.contains(&contact.number) {
                        try_other_address(context, contact);
                    }
                }
            }
        }
        if context.map_at(newest.0, REPLICATION_DELAY).await.is_none() {
            fetch(context, newest.1).await;
        }
        sleep(INTERVAL).await;
    }
}

/// Returns when a peer says that this node was removed. A removed node receives no further map, and keeps its
/// clients' commands queued until it learns of the removal. It therefore polls often once its removal has
/// begun.
pub(crate) async fn await_removal(context: &Context) {
    let (mut maps, me) = (context.maps.subscribe(), context.me());
    let is_leaving =
        |map: &Arc<ClusterMap>| map.node(me).is_some_and(|node| node.details.state == NodeState::Removing);
    loop {
        let map = maps.borrow_and_update().clone();
        let ask = |node: NodeId| async move {
            let call = || context.peers.call(node, Rpc::Gossip.number(), encode(&Message::Here(None)), QUICK);
            while call().await != Err(Error::Removed) {
                sleep(REMOVAL_POLL).await;
            }
        };
        let others = map.nodes.iter().map(|node| node.number).filter(|node| *node != me && is_leaving(&map));
        let mut replies: FuturesUnordered<_> = others.map(ask).collect();
        tokio::select! {
            biased;
            Some(()) = replies.next() => return,
            _ = maps.changed() => if context.map().is_removed(me) { return },
        }
    }
}

/// Sends the list of members to a peer that refused this node. A peer that was down when this node joined
/// does not know its key, and may know no other member from which to learn it.
async fn send_members(context: &Context, to: &Contact) {
    let members = context.dir.read(|stored| {
        Message::Members(stored.identity.cluster_id().to_owned(), stored.local.contacts.clone())
    });
    let _ = context.peers.call_addr(&to.address, Rpc::Gossip.number(), encode(&members), QUICK).await;
    context.peers.forget_addrs();
}

/// Alternates between the stored address and the one in `--cluster`, for when all nodes have moved at once.
fn try_other_address(context: &Context, contact: &Contact) {
    let Some(member) = context.config.cluster.iter().find(|member| member.name == contact.name) else {
        return;
    };
    let mut candidates = vec![contact.address.clone(), member.peer_addr()];
    if context.config.peer_port != 0 {
        candidates
            .extend(contact.address.rsplit_once(':').map(|(_, port)| format!("{}:{port}", member.host)));
    }
    candidates.sort();
    candidates.dedup();
    // If the current address is not one of the candidates, the peer itself reported it, so keep it.
    if let Some(at) =
        candidates.iter().position(|address| Some(address) == context.peers.addr(contact.number).as_ref())
    {
        context.peers.set_addr(contact.number, candidates[(at + 1) % candidates.len()].clone());
    }
}

async fn fetch(context: &Context, from: NodeId) -> Option<()> {
    let bytes =
        context.peers.call_work(from, Rpc::Gossip.number(), encode(&Message::Map), SLOW).await.ok()?;
    let map = Arc::new(decode_map(&bytes).ok()?);
    context.maps.send_if_modified(|known| {
        let newer = map.epoch > known.epoch;
        if newer {
            *known = map;
        }
        newer
    });
    Some(())
}
