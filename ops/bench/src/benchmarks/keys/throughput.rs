//! Throughput and CPU time with keys and priorities, compared with a group that has neither.

use anyhow::Result;

use super::Keys;
use super::stream::{KEYED, PRIORITIZED, create_group, fill, supports};
use super::work::{Work, round};
use crate::benchmarks::queue::nodes::{GROUP, Nodes};
use crate::benchmarks::queue::rounds::Comparison;
use crate::report::{figures::Figures, verdict::Bound};
use crate::system::monitor::Monitor;

pub(super) async fn measure(
    options: &Keys,
    nodes: &Nodes,
    monitor: &Monitor,
    figures: &mut Figures,
) -> Result<()> {
    let mut variants = vec![("keys", KEYED.to_owned())];
    if supports(nodes, PRIORITIZED).await? {
        variants.push(("keys and priorities", format!("{KEYED} {PRIORITIZED}")));
        variants.push(("priorities", PRIORITIZED.to_owned()));
    }
    variants.push(("plain", String::new()));
    let (names, policies): (Vec<_>, Vec<_>) = variants.into_iter().unzip();

    monitor.begin("comparing throughput".into());
    let fields = || format!("k {} p {}", options.random_key(), rand::random_range(1..=5));
    fill(nodes, "drain", options.entries, monitor, &fields).await?;
    let works = [
        ("drain", Work::Drain, format!("XGROUP DESTROY drain {GROUP}")),
        ("jobs", Work::Jobs(&fields), "DEL jobs".to_owned()),
    ];
    for (stream, work, clear) in works {
        for &load in &options.loads {
            let (throughput, cpu) = match work {
                Work::Drain if load.pipeline > 1 => (Bound::AtLeast(0.5), Bound::None),
                Work::Drain => (Bound::AtLeast(0.7), Bound::None),
                _ => (Bound::AtLeast(0.7), Bound::AtMost(1.4)),
            };
            let with_new_group = async |variant: usize| {
                let mut client = nodes.open(stream).await?;
                create_group(&mut client, GROUP, &policies[variant]).await?;
                let round = round(nodes, monitor, stream, work, options.limits(load)).await?;
                client.check(&clear, 1).await?;
                Ok(round)
            };
            let comparison =
                Comparison { part: stream, names: &names, throughput, cpu, rounds: options.rounds };
            comparison.run(load, figures, with_new_group).await?;
        }
    }
    Ok(())
}
