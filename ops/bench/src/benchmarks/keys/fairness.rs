//! The wait of one tenant's job behind another's backlog.

use anyhow::Result;

use super::Keys;
use super::stream::{KEYED, create_group, fill};
use super::waits::{BUSY, Probes, STREAMS};
use crate::benchmarks::queue::nodes::{GROUP, Nodes};
use crate::report::figures::Figures;
use crate::system::monitor::Monitor;

pub(super) async fn measure(
    options: &Keys,
    nodes: &Nodes,
    monitor: &Monitor,
    figures: &mut Figures,
) -> Result<()> {
    for stream in STREAMS {
        create_group(&mut nodes.open(stream).await?, GROUP, &format!("{KEYED} PERKEY 1000")).await?;
    }
    monitor.begin(format!("appending {} jobs of one tenant", options.waiting));
    fill(nodes, BUSY, options.waiting, monitor, &|| "k large".into()).await?;
    // The first round follows at once, so that it shows if indexing has fallen behind the producers.
    monitor.begin("sending single jobs of another tenant".into());
    Probes { nodes, monitor, group: GROUP, fields: "k small" }
        .compare("fairness", options.rounds, figures)
        .await
}
