//! The `/metrics` page.
//!
//! `docs/reference/metrics.md` is generated from the calls of `Page`'s methods, so each needs a literal name.

mod archive;
mod blocks;
mod data;
mod disk;
mod label;
mod membership;
mod migration;
mod page;
mod process;
mod raft;
mod shard;
mod standby;
mod streams;
mod tls;
mod wal;

use crate::handlers::info;
use crate::node::Node;
use page::Page;

/// The page in the Prometheus text format. `node` is `None` until the node has joined its cluster. May block.
pub(super) fn render(node: Option<&Node>) -> String {
    let mut page = Page::default();
    let help = "Always 1; the label holds the server version.";
    page.gauge("weir_build_info", help, &[("version", &info::WEIR_VERSION)], true);
    if let Some(node) = node {
        process::metrics(node, &mut page);
        tls::metrics(node, &mut page);
        membership::metrics(node, &mut page);
        migration::metrics(node, &mut page);
        archive::metrics(node, &mut page);
        standby::metrics(node, &mut page);
        wal::metrics(node, &mut page);
        disk::metrics(node, &mut page);
        blocks::metrics(node, &mut page);
        raft::metrics(node, &mut page);
        for shard in node.shards.all() {
            shard::metrics(node, &mut page, &shard);
        }
        data::metrics(node, &mut page);
    }
    page.finish()
}
