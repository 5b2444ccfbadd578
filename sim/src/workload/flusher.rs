//! Writes keys all over the slots, and deletes them with FLUSHALL or FLUSHDB. Nobody else relies on keys in such a run.

use rand::RngExt;
use weir_checker::reply::Fate;

use super::{Worker, values};
use crate::{
    invariants::flushes_are_exact::{Ledger, NAME},
    world::pick,
};

/// The client's name for the node that it asks.
const ROUTE: &str = "flushed";

pub(super) async fn run(mut me: Worker) {
    me.client.set_plain();
    let mut on_cluster_port = Worker::new(&me.stage, me.number);
    on_cluster_port.use_cluster_ports(|_| true, me.client.patience);
    let mut ledger = Ledger::default();
    while me.again().await {
        // Writes and listings wait for the end of a handover, and a flush would then rarely meet one.
        let is_checked = me.client.rng().random_ratio(1, 3);
        if is_checked {
            write(&mut me, &mut ledger).await;
        }
        let (line, is_plain) =
            (*pick(me.client.rng(), &["FLUSHALL", "FLUSHDB"]), me.client.rng().random_bool(0.5));
        let sender = if is_plain { &mut me } else { &mut on_cluster_port };
        let fate = sender.client.attempt(ROUTE, &[line]).await;
        me.stage.trace.line(&me.name, format_args!("{line} > {fate:?}"));
        me.stage.recorder.count_events("flushes", u64::from(matches!(fate, Fate::Done(_))));
        ledger.note_flush(&fate, is_plain);
        if !is_checked {
            continue;
        }
        write(&mut me, &mut ledger).await;
        let Some(reply) = me.try_command(ROUTE, "KEYS flushed:*").await else { continue };
        let listed: Vec<&str> = reply.array().unwrap_or_default().iter().filter_map(values::text).collect();
        if let Err(evidence) = ledger.check(&listed) {
            return me.stage.recorder.violation(NAME, evidence);
        }
    }
}

async fn write(me: &mut Worker, ledger: &mut Ledger) {
    for _ in 0..3 {
        let key = format!("flushed:{}", me.stage.recorder.token());
        if me.try_command(ROUTE, &format!("SET {key} 1")).await.is_some() {
            ledger.note_write(key);
        }
    }
}
