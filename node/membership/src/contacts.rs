//! Tells the peer transport who the members are.

use weir_cluster::level::Feature;
use weir_cluster::local::Contact;
use weir_cluster::map::ClusterMap;
use weir_raft::Peers;

/// Sets the address, ID and key of each contact.
pub fn introduce<'a>(peers: &Peers, contacts: impl IntoIterator<Item = &'a Contact>) {
    for contact in contacts.into_iter().filter(|contact| contact.number != peers.me()) {
        if let Some(key) = contact.key {
            peers.set_node_key(contact.number, key.0);
        }
        peers.set_node_hex(contact.number, contact.id.clone());
        peers.set_addr(contact.number, contact.address.clone());
    }
}

/// Applies a map. Contacts that are already `known` are left alone, because gossip may have found a newer address.
pub fn follow(peers: &Peers, known: &mut Vec<Contact>, map: &ClusterMap) {
    let contacts = Contact::all(map);
    introduce(peers, contacts.iter().filter(|contact| !known.contains(contact)));
    if map.level().has(Feature::PeerAuthentication) {
        let members: Vec<_> = contacts.iter().map(|contact| contact.number).collect();
        peers.retain_members(&members, map.membership.last_number);
        peers.require_authentication();
    }
    *known = contacts;
}
