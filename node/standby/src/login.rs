//! Checks that this node could connect and log in to the other cluster again.
//!
//! Open connections outlive a change of passwords or certificates. Without this check, the operator would learn of an
//! outdated login only when a connection breaks, which is when the clusters most need to reach each other.

use crate::context::Context;
use crate::error::Error;
use crate::exchange::summary;
use crate::link::Link;
use crate::protocol::{Greeting, Request};
use weir_cluster::map::pairing::Role;
use weir_env::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);

pub(crate) async fn run(context: &Context) {
    let mut failed_before = false;
    loop {
        let pairing = context.pairing();
        if pairing.position.role == Role::Detached {
            *context.login_error.lock() = None;
            context.changed(pairing.version).await;
            continue;
        }
        let hello = Request::Hello(summary(context).into());
        let error = Link::new(context).call_any::<Greeting>(&pairing.remote, hello).await.err();
        // Report only repeated failures while the regular exchange works. The exchange reports a broken link
        // itself, and a single failure may only mean that a node is restarting.
        let fails_alone = error.is_some() && context.link_error.lock().is_none();
        let is_lasting = std::mem::replace(&mut failed_before, fails_alone) && fails_alone;
        let error = error.filter(|error| is_lasting || matches!(error, Error::Login(_)));
        if let Some(reason) = error.as_ref().filter(|_| context.login_error().is_none()) {
            tracing::warn!(%reason, "cannot open a new connection to the other cluster of the pair");
        }
        *context.login_error.lock() = error.map(|error| (pairing.remote.clone(), error));
        context.pause(INTERVAL, pairing.version).await;
    }
}
