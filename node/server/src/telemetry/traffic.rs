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

/// The rates of shards are averages over this time.
const WINDOW: Duration = Duration::from_secs(5);
/// The time constant of the slots' moving averages. Plans use those, and must not follow a burst or a lull.
const AVERAGE_MINUTES: f64 = 15.0;

/// Commands per minute, because most slots get less than one per second.
type SlotRates = BTreeMap<u16, u64>;

/// The commands that this node's replicas receive.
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
        let mut averages = BTreeMap::new();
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
            add_window(&mut averages, &rates, minutes);
            *self.by_slot.lock() =
                Arc::new(averages.iter().map(|(slot, rate)| (*slot, rate.round() as u64)).collect());
            (before, since) = (counts, Instant::now());
        }
    }
}

fn add_window(averages: &mut BTreeMap<u16, f64>, rates: &SlotRates, minutes: f64) {
    const NEGLIGIBLE: f64 = 0.01;
    let weight = (minutes / AVERAGE_MINUTES).min(1.0);
    averages.retain(|_, average| {
        *average *= 1.0 - weight;
        *average > NEGLIGIBLE
    });
    rates.iter().for_each(|(slot, rate)| *averages.entry(*slot).or_default() += *rate as f64 * weight);
}

fn traffic(shard: &ShardEntry, rates: &SlotRates) -> Traffic {
    let own = shard.slots.iter().flat_map(|range| rates.range(range.first.0..=range.last.0));
    let of_slot = |(&slot, per_minute): (&u16, &u64)| {
        let database = Database::all().find(|one| one.home_slot() == Some(Slot(slot))).map(Database::number);
        SlotTraffic { slot, database, commands_per_second: per_minute / 60 }
    };
    Traffic::new(own.clone().map(|(_, per_minute)| per_minute).sum::<u64>() / 60, own.map(of_slot))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quiet_minute_hardly_changes_an_average_and_a_quiet_day_removes_it() {
        let mut averages = BTreeMap::new();
        let mut run = |minutes: usize, rates: SlotRates| {
            (0..minutes * 12).for_each(|_| add_window(&mut averages, &rates, 1.0 / 12.0));
            averages.get(&7).map(|average| *average as u64)
        };
        assert!(run(60, [(7, 1000)].into()) > Some(950));
        assert!(run(1, [].into()) > Some(900));
        assert_eq!(run(24 * 60, [].into()), None);
    }
}
