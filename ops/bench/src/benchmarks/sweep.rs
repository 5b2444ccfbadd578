//! Append latency against offered load, in an open loop, up to the load that saturates each system.

use anyhow::Result;

use crate::compare::take_turns;
use crate::kind::Kind;
use crate::load::keys::{self, STREAMS};
use crate::load::open::{self, Schedule};
use crate::plan::Plan;
use crate::report::{Report, sweep::Point};
use crate::servers::fleet::Fleet;

/// Appends per second.
pub(crate) const RATES: [u32; 8] = [1_000, 4_000, 16_000, 50_000, 100_000, 200_000, 400_000, 800_000];

/// Measures each rate for half a round, because there are many of them.
pub(crate) async fn measure(plan: &Plan, fleet: &mut Fleet<'_>, report: &mut Report) -> Result<()> {
    let mut kinds = fleet.lineup(&[Kind::RedisAlways, Kind::ValkeyReplicas, Kind::NatsAlways], report);
    let (keys, long) = (keys::spread(STREAMS), plan.round / 2);
    let mut rates = plan.rates.clone();
    rates.sort_unstable();
    fleet.run(&kinds).await?;
    for rate in rates {
        if kinds.is_empty() {
            break;
        }
        let rounds = take_turns(&kinds, plan, &format!("XADD 100 B, {rate}/s"), async |kind, _| {
            let target = fleet.get(kind).target().await?;
            let paced = open::run(&target, &keys, Schedule::new(rate, STREAMS, long), long / 2).await?;
            target.delete(&keys).await?;
            Ok(paced)
        })
        .await?;
        for (kind, rounds) in &rounds.0 {
            let point = Point::of(*kind, rate, rounds);
            kinds.retain(|other| other != kind || !point.saturated);
            report.sweep.push(point);
        }
    }
    Ok(())
}
