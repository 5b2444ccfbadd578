//! Turns the counts of commands by slot into the recent traffic of each slot and shard.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use weir_admin::{SlotTraffic, Traffic};
use weir_cluster::map::ShardEntry;
use weir_cluster::topology::Topology;
use weir_env::time::{Instant, sleep};
use weir_shard::metrics::SlotCommands;
use weir_stream::{Database, Slot};

/// The rates are averages over this time.
const WINDOW: Duration = Duration::from_secs(5);

/// Commands per minute, because most slots get less than one per second.
type SlotRates = BTreeMap<u16, u64>;

/// The commands that this node's replicas receive. Rates are those of the last complete window.
#[derive(Default)]
pub(crate) struct TrafficMeter {
    pub(crate) commands: Arc<SlotCommands>,
    by_slot: Mutex<Arc<SlotRates>>,
    by_shard: Mutex<BTreeMap<u32, Traffic>>,
}

impl TrafficMeter {
    pub(crate) fn by_slot(&self) -> Arc<SlotRates> {
        self.by_slot.lock().clone()
    }

    pub(crate) fn by_shard(&self) -> BTreeMap<u32, Traffic> {
        self.by_shard.lock().clone()
    }

    pub(crate) async fn run(self: Arc<Self>, topology: Topology) {
        let (mut before, mut since) = (self.commands.all(), Instant::now());
        loop {
            sleep(WINDOW).await;
            let (counts, minutes, map) =
                (self.commands.all(), since.elapsed().as_secs_f64() / 60.0, topology.map());
            let changed = (0..).zip(counts.iter().zip(&before)).filter(|(_, (now, before))| now != before);
            let rates = SlotRates::from_iter(
                changed.map(|(slot, (now, before))| (slot, ((now - before) as f64 / minutes) as u64)),
            );
            let shards = map.shards.iter().map(|shard| (shard.id.0, traffic(shard, &rates)));
            *self.by_shard.lock() = shards.filter(|(_, traffic)| traffic.commands_per_second > 0).collect();
            *self.by_slot.lock() = Arc::new(rates);
            (before, since) = (counts, Instant::now());
        }
    }
}

fn traffic(shard: &ShardEntry, rates: &SlotRates) -> Traffic {
    let own = shard.slots.iter().flat_map(|range| rates.range(range.first.0..=range.last.0));
    let of_slot = |(&slot, per_minute): (&u16, &u64)| {
        let database = Database::all().find(|one| one.home_slot() == Some(Slot(slot))).map(Database::number);
        SlotTraffic { slot, database, commands_per_second: per_minute / 60 }
    };
    Traffic::new(own.clone().map(|(_, per_minute)| per_minute).sum::<u64>() / 60, own.map(of_slot))
}
