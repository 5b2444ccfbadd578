//! The command lines of Weir's nodes.

use std::path::Path;

use anyhow::{Context, Result};
use weir_harness::process::{Cluster, ClusterOptions};

use super::Kind;
use crate::plan::Plan;

pub(crate) const NODES: u16 = 3;

/// Three nodes with default settings, except for `maxmemory`, the arguments after `--` and the shard count of [`Kind::WeirOneShard`].
pub(crate) fn options(kind: Kind, plan: &Plan, dir: &Path) -> Result<ClusterOptions> {
    let program = if kind == Kind::Before { plan.before.as_ref() } else { Some(&plan.weir) };
    let arguments = &with_maxmemory(plan.node_arguments.clone());
    Ok(ClusterOptions {
        weir: program.context("no older build was named (--before)")?.clone(),
        dir: dir.to_owned(),
        nodes: NODES,
        arguments: if kind == Kind::WeirOneShard { set_shards(arguments, 1) } else { arguments.clone() },
        hosts: Vec::new(),
    })
}

/// Starts three nodes with `count` shards, unless the arguments after `--` set another number.
pub(crate) async fn with_shards(plan: &Plan, dir: &Path, count: u32) -> Result<Cluster> {
    let mut options = options(Kind::Weir, plan, dir)?;
    options.arguments = set_shards(&options.arguments, shards(&options.arguments).unwrap_or(count));
    Cluster::start(options).await
}

/// Weir with one shard, unless the arguments after `--` set another number.
pub(crate) fn one_shard_by_default(plan: &Plan) -> Kind {
    if shards(&plan.node_arguments).is_some() { Kind::Weir } else { Kind::WeirOneShard }
}

/// Adds the `maxmemory` that the manual advises, 40% of the machine, unless `arguments` have one.
pub(crate) fn with_maxmemory(mut arguments: Vec<String>) -> Vec<String> {
    let memory = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let total_kib = memory.split_whitespace().nth(1).and_then(|kib| kib.parse::<u64>().ok());
    if !arguments.iter().any(|argument| argument.starts_with("--maxmemory")) {
        arguments.extend(total_kib.map(|kib| format!("--maxmemory={}", kib * 1024 / 5 * 2)));
    }
    arguments
}

/// The value of `--shards`.
pub(crate) fn shards(arguments: &[String]) -> Option<u32> {
    let mut words = arguments.iter().flat_map(|argument| argument.split('='));
    words.find(|word| *word == "--shards")?;
    words.next()?.parse().ok()
}

/// Number of nodes that lead a shard once leaders are balanced.
pub(crate) fn leaders(arguments: &[String]) -> usize {
    match shards(arguments) {
        Some(count @ 1..=2) => count as usize,
        _ => NODES.into(),
    }
}

fn set_shards(arguments: &[String], count: u32) -> Vec<String> {
    let mut kept = Vec::new();
    let mut arguments = arguments.iter();
    while let Some(argument) = arguments.next() {
        if argument == "--shards" {
            arguments.next();
        } else if !argument.starts_with("--shards=") {
            kept.push(argument.clone());
        }
    }
    kept.extend(["--shards".to_owned(), count.to_string()]);
    kept
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_harness::connection::words;

    #[test]
    fn the_shard_count_is_read_and_replaced_in_both_spellings() {
        for line in ["--shards 6 --log warn", "--log warn --shards=6"] {
            assert_eq!(shards(&words(line)), Some(6));
            assert_eq!(set_shards(&words(line), 1), words("--log warn --shards 1"));
        }
        assert_eq!(shards(&words("--log warn")), None);
        assert_eq!(
            ["", "--shards 0", "--shards 1", "--shards 6"].map(|line| leaders(&words(line))),
            [3, 3, 1, 3]
        );
    }
}
