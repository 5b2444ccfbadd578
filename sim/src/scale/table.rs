//! The results as a table with one column per size.

use super::run::{Failover, Measured};

/// Renders the sizes that ran to their end.
pub(super) fn render(measured: &[Measured]) -> String {
    let columns: Vec<_> = measured.iter().filter(|one| one.violation.is_none()).map(column).collect();
    let Some(first) = columns.first() else { return String::new() };
    let mut rows: Vec<_> = first.iter().map(|(label, _)| vec![label.to_string()]).collect();
    for column in &columns {
        rows.iter_mut().zip(column).for_each(|(row, (_, value))| row.push(format!("{value:>8}")));
    }
    weir_admin::format_table(&rows, |column| column > 0)
}

/// The label and the value of each row.
fn column(one: &Measured) -> Vec<(&'static str, String)> {
    let mut rows = vec![
        ("Nodes/shards", one.size.to_string()),
        ("Idle, per node", String::new()),
        ("  messages sent per second", format!("{:.0}", one.idle.messages_per_node_per_second)),
        ("  kB sent per second", kilobytes(one.idle.bytes_per_node_per_second)),
        ("  peer connections, most", one.idle.connections_per_node_max.to_string()),
        ("One change of the map", String::new()),
        ("  size of the map, kB", kilobytes(one.map.bytes as f64)),
        ("  ms until all nodes have it", one.map.change_ms.to_string()),
        ("  kB sent by all nodes", kilobytes(one.map.change_bytes as f64)),
        ("One node is killed", String::new()),
    ];
    rows.extend(failover(&one.node_failure));
    rows.push(("One zone loses power", String::new()));
    rows.extend(failover(&one.zone_failure));
    rows
}

fn failover(failover: &Failover) -> [(&'static str, String); 6] {
    [
        ("  leaders lost", failover.leaders_lost.to_string()),
        ("  elections", failover.elections.to_string()),
        ("  gap, median ms", failover.gap_p50_ms.to_string()),
        ("  gap, longest ms", failover.gap_max_ms.to_string()),
        ("  other shards, longest ms", failover.other_shards_gap_max_ms.to_string()),
        ("  kB sent by all nodes", kilobytes(failover.bytes as f64)),
    ]
}

fn kilobytes(bytes: f64) -> String {
    format!("{:.1}", bytes / 1000.0)
}
