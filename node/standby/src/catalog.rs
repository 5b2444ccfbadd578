//! Copies the primary's users and functions, which are in the cluster map and not in a shard.

use crate::context::Context;
use crate::error::Error;
use crate::link::Link;
use crate::protocol::{CatalogReply, CatalogVersions, Request};
use weir_cluster::map::ClusterMap;
use weir_cluster::map::pairing::{Catalog, Pairing, PairingChange, Role};

pub(crate) fn versions(map: &ClusterMap) -> CatalogVersions {
    (map.users.version(), map.functions.version())
}

pub(crate) fn of(context: &Context, map: &ClusterMap) -> Catalog {
    Catalog {
        users: map.users.list(context.node.users.required()),
        libraries: map.functions.libraries().clone(),
    }
}

/// Whether the catalog with the versions `newer` includes every change in the one with the versions `older`.
pub(crate) fn covers(newer: CatalogVersions, older: CatalogVersions) -> bool {
    newer.0 >= older.0 && newer.1 >= older.1
}

/// Whether the primary's catalog with these versions should replace the standby's.
pub(crate) fn is_news(pairing: &Pairing, theirs: CatalogVersions) -> bool {
    pairing.catalog_versions.is_none_or(|held| held != theirs && covers(theirs, held))
}

/// Fetches the users and functions of the other cluster. Returns `None` unless this cluster follows that one
/// in the same term.
pub(crate) async fn fetch(link: &mut Link<'_>, pairing: &Pairing) -> Result<Option<CatalogReply>, Error> {
    let at = &pairing.position;
    let reply: CatalogReply = link.call(&pairing.remote, Request::Catalog { pair: at.pair }).await?;
    Ok(Some(reply)
        .filter(|reply| matches!(at.role, Role::Standby | Role::Promoting) && reply.position.term == at.term))
}

/// Proposes to install the fetched users and functions together with `pairing`. The change has no effect if
/// the cluster's pairing has changed in the meantime.
pub(crate) async fn adopt(context: &Context, pairing: Pairing, reply: CatalogReply) -> Result<(), Error> {
    let pairing = Pairing { catalog_versions: Some(reply.versions), ..pairing };
    context.propose(PairingChange { pairing, catalog: Some(reply.catalog) }).await
}

/// Returns once the standby has the users and functions of these versions, or later ones.
pub(crate) async fn reach(context: &Context, wanted: CatalogVersions) -> Result<(), Error> {
    let mut link = Link::new(context);
    loop {
        let pairing = context.pairing();
        if pairing.catalog_versions.is_some_and(|held| covers(held, wanted)) {
            return Ok(());
        }
        // The node that replies may have an older map than the shard's leader.
        match fetch(&mut link, &pairing).await?.filter(|reply| is_news(&pairing, reply.versions)) {
            Some(reply) => adopt(context, Pairing::clone(&pairing), reply).await?,
            None => {
                link.move_on();
                return Err(Error::CatalogBehind);
            }
        }
    }
}

/// Compares the contents of two catalogs with equal versions, and repairs a difference. Returns whether there was one.
pub(crate) async fn verify(context: &Context) -> Result<bool, Error> {
    let map = context.node.topology.map();
    let reply = fetch(&mut Link::new(context), &map.pairing).await?;
    let Some(reply) = reply.filter(|reply| map.pairing.catalog_versions == Some(reply.versions)) else {
        return Ok(false);
    };
    // Leave out the default user, because `requirepass` changes it without changing the version. The link's
    // own user is never copied.
    let comparable = |mut catalog: Catalog| {
        catalog.users.retain(|name, _| *name != map.pairing.admin && name != b"default");
        catalog
    };
    let differs = comparable(of(context, &map)) != comparable(reply.catalog.clone());
    if differs {
        adopt(context, Pairing::clone(&map.pairing), reply).await?;
    }
    Ok(differs)
}
