//! Checks that `state.txt` has every kind of state that fragments and snapshots can hold.

use super::{single_node, state::populate};
use crate::wire::{data_file, lines};
use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use weir_stream::transfer::{Change, Initial};

const SNAPSHOT_SOURCE: &str = "../../../node/stream/src/snapshot/mod.rs";

/// The variants of an enum, which serde lists when it meets an unknown one.
fn variants<T: DeserializeOwned>() -> Vec<String> {
    let error = serde_json::from_str::<T>(r#""?""#).err().unwrap().to_string();
    let names = Vec::from_iter(error.split('`').skip(3).step_by(2).map(str::to_owned));
    assert!(names.len() > 1, "{error}");
    names
}

fn snapshot_records() -> Vec<String> {
    let source = data_file(SNAPSHOT_SOURCE);
    let constants = source.lines().filter_map(|line| line.split_once("const ")?.1.split_once(": u8 = "));
    constants.map(|(name, _)| name.to_owned()).filter(|name| !name.starts_with("VERSION")).collect()
}

/// Records for each variant and field, by a path such as `Policy.state.dropped`, whether it ever differs from its default.
pub(super) fn mark_used(value: &Json, path: &str, used: &mut BTreeMap<String, bool>) -> bool {
    let child = |name: &str| format!("{path}.{name}").trim_start_matches('.').to_owned();
    match value {
        Json::Null => false,
        Json::Bool(flag) => *flag,
        Json::Number(number) => number.as_f64() != Some(0.0),
        Json::String(variant) => {
            used.insert(child(variant), true);
            true
        }
        Json::Array(items) => items.iter().filter(|item| mark_used(item, path, used)).count() > 0,
        Json::Object(fields) => {
            let mut any = false;
            for (name, value) in fields {
                let is_used = mark_used(value, &child(name), used);
                *used.entry(child(name)).or_default() |= is_used;
                any |= is_used;
            }
            any
        }
    }
}

#[tokio::test]
async fn the_fixture_has_every_kind_of_state() {
    let types = variants::<Initial>().into_iter().map(|name| format!("Create.{name}"));
    let kinds = variants::<Change>().into_iter().chain(types).chain(snapshot_records());
    let mut used = BTreeMap::from_iter(kinds.map(|kind| (kind, false)));
    let cluster = single_node(1).await;
    for change in populate(&cluster, 0).await.stored.values().flatten() {
        mark_used(change, "", &mut used);
    }
    for line in lines(&data_file("carriers/kinds.txt")) {
        let words = Vec::from_iter(line.split_whitespace());
        let (names, is_covered) = match words[..] {
            ["record", _, kind] => (&words[1..2], used.get(kind) == Some(&true)),
            ["exempt", ..] => (&words[1..], true),
            _ => panic!("kinds.txt: {line}"),
        };
        for name in names {
            assert_eq!(
                used.insert((*name).to_owned(), is_covered),
                Some(false),
                "kinds.txt: {name} is outdated"
            );
        }
    }
    used.retain(|_, is_used| !*is_used);
    assert!(
        used.is_empty(),
        "cover these in state.txt or kinds.txt of tests/tests/equivalence/carriers: {:?}",
        used.keys()
    );
}
