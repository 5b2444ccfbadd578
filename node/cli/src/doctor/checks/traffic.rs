//! Finds a shard that gets far more commands than the others, and what to move out of it.

use super::Verdict;
use crate::doctor::facts::{Cluster, Context};
use crate::doctor::report::Case;
use crate::doctor::report::Severity::Note;
use indicatif::HumanCount;
use weir_admin::{GroupStatus, SlotTraffic};

/// A shard is hot from this many commands per second, and this many times the average of the others.
const HOT_COMMANDS_PER_SECOND: u64 = 1000;
const HOT_FACTOR: u64 = 3;

pub(super) fn hot_shard(cluster: &Cluster, _: &Context) -> Verdict {
    Ok(find(&cluster.status.as_ref()?.shards).map(|(evidence, remedy)| Case::new(Note, evidence, remedy)))
}

fn rate(shard: &GroupStatus) -> u64 {
    shard.traffic.commands_per_second
}

fn find(shards: &[GroupStatus]) -> Option<(String, String)> {
    let hot = shards.iter().max_by_key(|shard| rate(shard))?;
    let others = shards.iter().filter(|shard| shard.shard != hot.shard && !shard.slots.is_empty());
    let idlest = others.clone().min_by_key(|shard| rate(shard))?;
    let mean = others.clone().map(rate).sum::<u64>() / others.count() as u64;
    if rate(hot) < HOT_COMMANDS_PER_SECOND.max(HOT_FACTOR * mean) {
        return None;
    }
    let mut evidence = format!(
        "shard {} gets {} commands per second, and the others {} on average",
        hot.shard?,
        HumanCount(rate(hot)),
        HumanCount(mean)
    );
    if let Some(busiest) = hot.traffic.busiest.first() {
        evidence +=
            &format!("; {}% are for {}", 100 * busiest.commands_per_second / rate(hot), name(busiest));
    }
    Some((evidence, remedy(hot, idlest)?))
}

fn name(one: &SlotTraffic) -> String {
    one.database.map_or_else(|| format!("slot {}", one.slot), |database| format!("database {database}"))
}

fn remedy(hot: &GroupStatus, idlest: &GroupStatus) -> Option<String> {
    let (to, busiest) = (idlest.shard?, &hot.traffic.busiest);
    // Moving more would only make the other shard the hot one.
    let half = (rate(hot) - rate(idlest)) / 2;
    let (mut moved, mut chosen) = (0, Vec::new());
    for one in busiest {
        if moved + one.commands_per_second <= half + half / 4 {
            moved += one.commands_per_second;
            chosen.push(one);
        }
    }
    let largest = busiest.first().filter(|one| one.commands_per_second > half);
    Some(match (&chosen[..], largest) {
        ([SlotTraffic { database: Some(database), .. }], _) if moved >= half / 4 => {
            format!("run `weir slots move --database {database} --to {to}`")
        }
        _ if moved >= half / 4 => {
            let slots = Vec::from_iter(chosen.iter().map(|one| one.slot.to_string()));
            format!("run `weir slots move {} --to {to}`", slots.join(","))
        }
        (_, Some(SlotTraffic { database: Some(database), .. })) => {
            let other = idlest.databases.first().unwrap_or(&0);
            format!(
                "database {database} always stays in one shard, so put some of its busy queues or keys in database {other}"
            )
        }
        (_, Some(_)) => {
            "a slot cannot be split, so spread its work over several streams or hash tags".to_owned()
        }
        (_, None) => {
            let (first, last) = hot.slots.iter().max_by_key(|(first, last)| last - first)?;
            format!(
                "move some of its slots, as with `weir slots move {}-{last} --to {to}`",
                first.midpoint(*last)
            )
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_admin::Traffic;

    /// The remedy if shard 0 gets `total` commands, with these slots, databases and rates.
    fn advice(total: u64, busiest: &[(u16, Option<u8>, u64)]) -> Option<String> {
        let slots = busiest.iter().map(|&(slot, database, commands_per_second)| SlotTraffic {
            slot,
            database,
            commands_per_second,
        });
        let shard = |number, traffic| GroupStatus {
            shard: Some(number),
            slots: vec![(0, 100)],
            databases: vec![2],
            traffic,
            ..GroupStatus::default()
        };
        find(&[shard(0, Traffic::new(total, slots)), shard(1, Traffic::new(400, []))])
            .map(|(_, remedy)| remedy)
    }

    #[test]
    fn the_remedy_moves_about_half_of_the_difference() {
        assert_eq!(advice(1100, &[(7, None, 1100)]), None);
        for (busiest, remedy) in [
            (&[(7, Some(1), 7000), (9, Some(4), 3000)][..], "`weir slots move --database 4 --to 1`"),
            (&[(7, None, 3000), (9, None, 2500), (8, None, 2400)], "`weir slots move 7,9 --to 1`"),
            (&[(7, Some(1), 9900)], "put some of its busy queues or keys in database 2"),
            (&[(7, None, 9900)], "several streams"),
            (&[(7, None, 10)], "`weir slots move 50-100 --to 1`"),
        ] {
            let advice = advice(10_000, busiest).unwrap();
            assert!(advice.contains(remedy), "{advice}");
        }
    }
}
