//! Runs every case in every context, and compares its replies and its keys with those of the bare commands.

mod case;
mod render;
mod table;

use crate::context::{Context, Nodes, Route, Wrapper};
use crate::observe::{Differences, contents};
use crate::wire::{data_file, execute, is_error, lines, write};
use case::{Case, Data};
use futures_util::future::join_all;
use render::render;
use std::collections::{BTreeMap, BTreeSet};
use table::Table;
use weir_harness::testing::http_get;

const CONNECTIONS: usize = 16;

struct Suite {
    nodes: Nodes,
    table: Table,
    differences: Differences,
}

impl Suite {
    async fn start(shards: u32) -> Suite {
        // With these sizes, a few entries span several blocks, and a few IDs several log entries.
        let nodes =
            Nodes::start(&format!("--shards {shards} --stream-node-max-entries 2 --command-part-max 3"))
                .await;
        let connection = &mut nodes.connect(Route::Direct).await;
        for line in lines(&data_file("commands/libraries.txt")) {
            write(connection, line).await;
        }
        Suite { table: Table::read(connection).await, nodes, differences: Differences::default() }
    }

    fn applies(&self, case: &Case, Context { wrapper, route }: Context) -> bool {
        let forbids = |flag| case.is_marked(flag) || self.table.has_flag(case, flag);
        !(wrapper.is_script() && forbids("noscript")
            || wrapper.is_transaction() && forbids("no_multi")
            || route == Route::Direct && case.is_marked("alone"))
    }

    /// Returns the replies and the final keys of each case.
    async fn run(&self, cases: &[&Case], data: Data, context: Context) -> Vec<String> {
        let leader = &mut self.nodes.connect(Route::Plain(context.database())).await;
        write(leader, "FLUSHALL").await;
        let setup = Vec::from_iter(cases.iter().flat_map(|case| case.setup(data)).cloned());
        let mut setup_replies = execute(leader, &setup).await.into_iter();
        let requests = Vec::from_iter(cases.iter().map(|case| {
            let own = Vec::from_iter(setup_replies.by_ref().take(case.setup(data).len()));
            (case.commands_after(&own), &case.keys)
        }));
        match data {
            Data::Cold => self.nodes.make_cold().await,
            Data::Full => write(leader, "CONFIG SET maxmemory 1").await,
            Data::Fixtures | Data::Missing | Data::WrongType => {}
        }
        let reads_before = if data == Data::Cold { Some(self.block_reads().await) } else { None };
        let shares = requests.chunks(cases.len().div_ceil(CONNECTIONS)).map(async |share| {
            let (mut connection, mut replies) = (self.nodes.connect(context.route).await, Vec::new());
            for (commands, keys) in share {
                replies.push(context.wrapper.run(&mut connection, commands, keys).await);
            }
            replies
        });
        let replies = join_all(shares).await.into_iter().flatten();
        if let Some(before) = reads_before {
            assert!(self.block_reads().await >= before + 20, "{context}: the entries were not on disk");
        }
        write(leader, "CONFIG SET maxmemory 0").await;
        let keys = Vec::from_iter(cases.iter().flat_map(|case| case.keys.clone()));
        let mut states = contents(leader, &keys).await.into_iter();
        let results = cases.iter().zip(replies).map(|(case, replies)| {
            let verdict = if replies.iter().any(is_error) { "fails" } else { "succeeds" };
            let state = Vec::from_iter(states.by_ref().take(case.keys.len()));
            format!("{verdict} with {} and leaves {}", render(&replies), render(&state))
        });
        results.collect()
    }

    async fn block_reads(&self) -> u64 {
        let (_, page) = http_get(self.nodes.cluster().port(self.nodes.leader) + 20_000, "/metrics").await;
        let series = page.lines().filter(|line| line.starts_with("weir_block_reads_total"));
        series.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
    }

    async fn compare(&mut self, cases: &[&Case], data: Data) {
        let mut expected = BTreeMap::new();
        let in_memory = (data == Data::Cold)
            .then_some((Data::Fixtures, Context { wrapper: Wrapper::Bare, route: Route::Direct }));
        for (data, context) in in_memory.into_iter().chain(Context::all().map(|context| (data, context))) {
            let cases = Vec::from_iter(cases.iter().copied().filter(|case| self.applies(case, context)));
            if cases.is_empty() {
                continue;
            }
            for (case, found) in cases.iter().zip(self.run(&cases, data, context).await) {
                // A mistyped case would fail in the same way everywhere.
                let is_first = !expected.contains_key(&case.text);
                if is_first && data == Data::Fixtures && found.starts_with("fails") != case.is_marked("fails")
                {
                    self.differences.add(context, format!("{} {found:.200}", case.text));
                }
                let expected = expected.entry(&case.text).or_insert_with(|| found.clone());
                self.differences.compare(context, &format!("{} ({data:?})", case.text), expected, &found);
            }
        }
    }
}

async fn compare_all(data: Data, mut wanted: impl FnMut(&Table, &Case) -> bool) {
    let (mut suite, cases) = (Suite::start(2).await, Case::all());
    let cases =
        Vec::from_iter(cases.iter().filter(|case| !case.is_marked("alone") && wanted(&suite.table, case)));
    assert!(!cases.is_empty());
    println!("{} cases", cases.len());
    suite.compare(&cases, data).await;
    suite.differences.assert_none();
}

/// Selects the first case of each command that has keys.
fn once_per_command() -> impl FnMut(&Table, &Case) -> bool {
    let mut seen = BTreeSet::new();
    move |table, case| {
        !case.keys.is_empty() && case.commands.len() == 1 && seen.insert(table.name_of(&case.commands[0]))
    }
}

#[tokio::test]
async fn commands_agree_on_existing_keys() {
    compare_all(Data::Fixtures, |_, _| true).await;
}

#[tokio::test]
async fn commands_agree_on_entries_from_disk() {
    compare_all(Data::Cold, |_, case| case.uses_streams()).await;
}

#[tokio::test]
async fn commands_agree_on_missing_keys() {
    compare_all(Data::Missing, once_per_command()).await;
}

#[tokio::test]
async fn commands_agree_on_keys_of_another_type() {
    compare_all(Data::WrongType, once_per_command()).await;
}

#[tokio::test]
async fn commands_agree_above_maxmemory() {
    // As in Redis, one OOM refuses a whole transaction, and before its arguments are checked.
    compare_all(Data::Full, |_, case| {
        !case.keys.is_empty() && case.commands.len() == 1 && !case.is_marked("fails")
    })
    .await;
}

#[tokio::test]
async fn commands_on_whole_databases_and_on_the_cluster_agree() {
    let mut suite = Suite::start(1).await;
    for case in Case::all().iter().filter(|case| case.is_marked("alone")) {
        suite.compare(&[case], Data::Fixtures).await;
    }
    suite.differences.assert_none();
}
