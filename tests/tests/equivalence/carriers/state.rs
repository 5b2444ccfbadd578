//! Writes the state of `state.txt`, and captures it both as clients see it and as it is stored.

use crate::context::TAG;
use crate::observe::{Differences, contents};
use crate::receipts;
use crate::wire::{commands, data_file, execute, lines, plain, write};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use weir_harness::connection::{Connection, show};
use weir_harness::process::Cluster;
use weir_harness::testing::{ask, ask_value, script_eventually, wait_for};
use weir_migration::export::{self, Opened};
use weir_resp::Value;
use weir_stream::transfer::{self, Fragment};

pub(super) const DATABASES: [u8; 2] = [0, 1];

/// State outside the keys: the word by which a carrier names it, a write and a read.
const CLUSTER_STATE: [(&str, &str, &str); 4] = [
    ("users", "ACL SETUSER ann on >secret ~jobs* &news +@stream (+get %R~other)", "ACL GETUSER ann"),
    (
        "functions",
        r##"FUNCTION LOAD "#!lua name=lib\nredis.register_function('f', function() end)""##,
        "FUNCTION LIST WITHCODE",
    ),
    ("scripts", r#"SCRIPT LOAD "return 1""#, "SCRIPT EXISTS e0e1f9fabfc9d4800c877a703b823ac0578ff8db"),
    ("settings", "CONFIG SET slowlog-max-len 77", "CONFIG GET slowlog-max-len"),
];

async fn play(cluster: &Cluster, node: usize, file: &str) {
    for database in DATABASES {
        play_in(&mut plain(cluster, node, database).await, file).await;
    }
}

pub(super) async fn play_in(connection: &mut Connection, file: &str) {
    let text = data_file(file).replace('@', TAG);
    let mut receipt = String::new();
    for line in lines(&text) {
        let line = &line.replace(receipts::PLACEHOLDER, &receipt);
        if line.contains(" => ") {
            script_eventually(connection, line).await;
        } else {
            let numbers = 1..=if line.contains('%') { 300 } else { 1 };
            let repeated = String::from_iter(numbers.map(|n| line.replace('%', &n.to_string()) + ";"));
            receipt = receipts::last_in(&execute(connection, &commands(&repeated)).await).unwrap_or(receipt);
        }
    }
}

pub(super) async fn populate(cluster: &Cluster, node: usize) -> State {
    for (_, command, _) in CLUSTER_STATE {
        write(&mut plain(cluster, node, 0).await, command).await;
    }
    play(cluster, node, "carriers/state.txt").await;
    State::capture(cluster, node).await
}

/// Changes the state.
pub(super) async fn check_behavior(cluster: &Cluster, node: usize) {
    play(cluster, node, "carriers/behavior.txt").await;
}

pub(super) struct State {
    /// By database and key.
    pub(super) visible: BTreeMap<(u8, String), String>,
    /// The changes that build each key.
    pub(super) stored: BTreeMap<(u8, String), Vec<Json>>,
    cluster: Vec<String>,
}

impl State {
    pub(super) async fn capture(cluster: &Cluster, node: usize) -> State {
        let mut state = State { visible: BTreeMap::new(), stored: BTreeMap::new(), cluster: Vec::new() };
        let connection = &mut plain(cluster, node, 0).await;
        for fragment in export_all(connection).await {
            let key = (fragment.database().number(), String::from_utf8_lossy(&fragment.key).into_owned());
            let changes =
                fragment.changes.iter().map(|change| without_versions(serde_json::to_value(change).unwrap()));
            state.stored.entry(key).or_default().extend(changes);
        }
        for (_, _, read) in CLUSTER_STATE {
            state.cluster.push(ask(connection, read).await);
        }
        for database in DATABASES {
            let connection = &mut plain(cluster, node, database).await;
            let keys = Vec::from_iter(ask_value(connection, "KEYS *").await.items().iter().map(show));
            let values = contents(connection, &keys).await;
            state.visible.extend(keys.into_iter().map(|key| (database, key)).zip(values.iter().map(show)));
        }
        state
    }

    /// Compares the state outside the keys, except for the parts that `output` says were left out.
    pub(super) fn compare_cluster(
        &self,
        copy: &State,
        carrier: &str,
        left_out: &[&str],
        output: &str,
    ) -> Differences {
        let mut differences = Differences::default();
        for (at, (name, _, _)) in CLUSTER_STATE.iter().enumerate() {
            if !(left_out.contains(name) && output.to_lowercase().contains(name)) {
                differences.compare(
                    carrier,
                    &format!("{name}: neither carried nor named"),
                    &self.cluster[at],
                    &copy.cluster[at],
                );
            }
        }
        differences
    }

    pub(super) fn compare_keys(&self, copy: &State, carrier: &str, differences: &mut Differences) {
        assert_eq!(Vec::from_iter(self.visible.keys()), Vec::from_iter(copy.visible.keys()), "{carrier}");
        for (key, expected) in &self.visible {
            differences.compare(carrier, &format!("{key:?}"), expected, &copy.visible[key]);
            if self.stored[key] != copy.stored[key] {
                let [expected, found] =
                    [self, copy].map(|state| serde_json::to_string(&state.stored[key]).unwrap());
                differences.compare(carrier, &format!("{key:?} as stored"), &expected, &found);
            }
        }
    }

    /// Checks that the cluster has exactly this state.
    pub(super) async fn assert_in(&self, cluster: &Cluster, node: usize, carrier: &str) {
        let copy = State::capture(cluster, node).await;
        let mut differences = self.compare_cluster(&copy, carrier, &[], "");
        self.compare_keys(&copy, carrier, &mut differences);
        differences.assert_none();
    }
}

/// A load gives each key a new version for WATCH.
fn without_versions(mut change: Json) -> Json {
    for path in ["/Create/0", "/Stream"] {
        if let Some(Json::Object(fields)) = change.pointer_mut(path) {
            fields.remove("version");
        }
    }
    change
}

pub(super) async fn export_all(connection: &mut Connection) -> Vec<Fragment> {
    let open = async || match ask_value(connection, "WEIR EXPORT OPEN").await {
        Value::Bulk(reply) => Some(export::decode::<Opened>(&reply).unwrap()),
        _ => None,
    };
    let Opened { id, holders, .. } = wait_for("an export opens", open).await;
    let mut fragments = Vec::new();
    for (shard, (holder, _)) in holders {
        for chunk in 0.. {
            match ask_value(connection, &format!("WEIR EXPORT READ {id} {shard} {holder} {chunk}")).await {
                Value::Bulk(bytes) => fragments.extend(transfer::decode(&bytes).unwrap()),
                end if end.is_nil() => break,
                other => panic!("WEIR EXPORT READ: {}", show(&other)),
            }
        }
    }
    write(connection, &format!("WEIR EXPORT END {id}")).await;
    fragments
}
