//! Compares the size of streams with the memory and the volumes of nodes.

use super::gap::{Fact, Gap};
use indicatif::HumanBytes;
use std::fmt;
use weir_admin::{Resources, StreamRow};

/// The size of one or more streams on one node.
#[derive(Clone, Copy, Default)]
pub(super) struct Size {
    pub(super) memory_bytes: u64,
    /// Uncompressed.
    pub(super) disk_bytes: u64,
}

impl Size {
    pub(super) fn of(row: &StreamRow) -> Size {
        Size { memory_bytes: row.memory_bytes, disk_bytes: row.disk_bytes }
    }
}

/// The use of one node's memory or volume.
#[derive(Clone, Copy)]
pub(super) struct Usage {
    /// "memory" or "disk space".
    pub(super) resource: &'static str,
    bytes: u64,
    limit_bytes: u64,
}

impl Usage {
    /// The resource among those of `nodes` of which `size` takes the largest share.
    pub(super) fn highest(size: Size, nodes: impl Iterator<Item = Resources>) -> Fact<Usage> {
        let usages = nodes.flat_map(|node| {
            // Assumes that these entries compress as well as the node's others.
            let ratio = match node.cold_bytes {
                0 => 1.0,
                cold => (node.block_file_bytes as f64 / cold as f64).min(1.0),
            };
            let (stored, memory_limit) = ((size.disk_bytes as f64 * ratio) as u64, node.memory_limit_bytes);
            [
                Usage { resource: "disk space", bytes: stored, limit_bytes: node.disk_capacity_bytes },
                Usage {
                    resource: "memory",
                    bytes: size.memory_bytes,
                    limit_bytes: memory_limit.unwrap_or(0),
                },
            ]
        });
        let highest =
            usages.filter(|usage| usage.limit_bytes > 0).max_by(|a, b| a.share().total_cmp(&b.share()));
        highest.ok_or_else(|| Gap::new("WEIR STATUS did not report the nodes' memory and disk"))
    }

    /// From 0 to about 1.
    pub(super) fn share(&self) -> f64 {
        self.bytes as f64 / self.limit_bytes as f64
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} of a node's {} of {}",
            HumanBytes(self.bytes),
            HumanBytes(self.limit_bytes),
            self.resource
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(disk_capacity_bytes: u64) -> Resources {
        Resources { memory_limit_bytes: Some(100), disk_capacity_bytes, ..Resources::default() }
    }

    fn highest(memory_bytes: u64, disk_bytes: u64, nodes: &[Resources]) -> (&'static str, f64) {
        let usage = Usage::highest(Size { memory_bytes, disk_bytes }, nodes.iter().copied()).unwrap();
        (usage.resource, usage.share())
    }

    #[test]
    fn entries_on_disk_count_against_the_smallest_volume() {
        assert_eq!(highest(25, 500, &[node(4000), node(1000)]), ("disk space", 0.5));
        assert_eq!(highest(25, 500, &[node(4000)]), ("memory", 0.25));
    }

    #[test]
    fn entries_on_disk_count_with_their_compressed_size() {
        let compressing = Resources { cold_bytes: 8000, block_file_bytes: 2000, ..node(4000) };
        assert_eq!(highest(1, 4000, &[compressing]), ("disk space", 0.25));
    }

    #[test]
    fn nodes_that_report_no_limits_give_no_result() {
        assert!(Usage::highest(Size::default(), [Resources::default()].into_iter()).is_err());
    }
}
