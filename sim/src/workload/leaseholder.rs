//! Takes a lease, keeps it for a while and gives it back, as locks do that are built on SET.

use std::time::Duration;

use rand::RngExt;
use tokio::time::sleep;
use weir_checker::reply::Fate;

use super::{Worker, words};
use crate::invariants::one_lease_holder::{Lease, What};

pub(super) async fn run(mut me: Worker) {
    let mut held: Option<(usize, u64)> = None;
    // The last lease that it has certainly given back.
    let mut former = None;
    while me.again().await {
        let lasts_ms: u64 = me.client.rng().random_range(2_000..9_000);
        if held.is_some() && me.client.rng().random_ratio(1, 25) {
            // Simulate a holder that pauses, and then continues as if it still had its lease.
            sleep(Duration::from_millis(lasts_ms)).await;
        }
        // Simulate a renewal by a background task that has missed the release.
        let late = former.filter(|_| held.is_none() && me.client.rng().random_ratio(1, 4));
        let (key, holder, what) = match held.or(late) {
            None => {
                let key = me.client.rng().random_range(0..me.stage.leases.len());
                (key, me.stage.recorder.token(), What::Taken { lasts: lasts_ms * 1000 })
            }
            Some((key, holder)) if late.is_none() && me.client.rng().random_ratio(1, 3) => {
                (key, holder, What::GivenBack)
            }
            Some((key, holder)) => (key, holder, What::Kept { lasts: lasts_ms * 1000 }),
        };
        let (name, token, time) = (me.stage.leases[key].clone(), holder.to_string(), lasts_ms.to_string());
        let command = match what {
            What::Taken { .. } => words(&["SET", &name, &token, "NX", "PX", &time]),
            What::Kept { .. } => words(&["SET", &name, &token, "IFEQ", &token, "PX", &time]),
            What::GivenBack => words(&["DELEX", &name, "IFEQ", &token]),
        };
        let started = me.stage.recorder.now();
        let fate = me.client.attempt(&name, &command).await;
        let has_it = matches!(&fate, Fate::Done(reply) if !reply.is_nil()) && what != What::GivenBack;
        me.stage.trace.line(&me.name, format_args!("{} > {has_it}", super::shortened(&command)));
        if what == What::GivenBack && matches!(fate, Fate::Done(_)) {
            former = held;
        }
        // A holder that does not know whether it still has the lease acts as if it had lost it.
        let what = if has_it { what } else { What::GivenBack };
        let ended = me.stage.recorder.now();
        me.stage.recorder.write_lease(Lease { key, holder, started, ended, what });
        held = has_it.then_some((key, holder));
    }
}
