use super::*;
use alloc::collections::BTreeMap;
use proptest::prelude::*;

#[derive(Debug, Clone)]
enum Step {
    Insert(u16, u32),
    Append(u32),
    Remove(u16),
    /// Removes consecutive keys, so that whole nodes become empty.
    RemoveRun(u16, u16),
    RemoveFirst,
    Change(u16, u32),
    SplitBelow(u16),
    Keep,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0..500u16, any::<u32>()).prop_map(|(k, v)| Step::Insert(k, v)),
        6 => any::<u32>().prop_map(Step::Append),
        4 => (0..500u16).prop_map(Step::Remove),
        2 => (0..500u16, 1..40u16).prop_map(|(k, n)| Step::RemoveRun(k, n)),
        2 => Just(Step::RemoveFirst),
        2 => (0..500u16, any::<u32>()).prop_map(|(k, v)| Step::Change(k, v)),
        1 => (0..500u16).prop_map(Step::SplitBelow),
        1 => Just(Step::Keep),
    ]
}

fn check(map: &CowMap<u16, u32>, model: &BTreeMap<u16, u32>) {
    assert_eq!(map.len(), model.len());
    assert!(map.iter().eq(model.iter()));
    assert!(map.iter_back_from::<u16>(Start::Edge).eq(model.iter().rev()));
    assert_eq!(map.first(), model.first_key_value());
    assert_eq!(map.last(), model.last_key_value());
    if let Some(root) = &map.root {
        assert_shape(root);
    }
}

/// Depth of the leaves under `node`, after checking the invariants.
fn assert_shape(node: &Node<u16, u32>) -> usize {
    assert!((1..=NODE_MAX).contains(&node_len(node)));
    match node {
        Node::Leaf(_) => 0,
        Node::Inner(children) => {
            let depths: Vec<_> = children.iter().map(|(_, child)| assert_shape(child)).collect();
            assert!(depths.iter().all(|d| *d == depths[0]));
            assert!(children.iter().skip(1).all(|(bound, child)| *bound <= min_key(child)));
            assert!(children[1..].windows(2).all(|w| w[0].0 < w[1].0));
            depths[0] + 1
        }
    }
}

fn min_key(node: &Node<u16, u32>) -> u16 {
    match node {
        Node::Leaf(pairs) => pairs[0].0,
        Node::Inner(children) => min_key(&children[0].1),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn a_map_and_its_clones_each_behave_like_a_btree_map(
        steps in prop::collection::vec(step(), 0..1500),
        probes in prop::collection::vec(0..600u16, 60),
    ) {
        let mut map = CowMap::new();
        let mut model = BTreeMap::new();
        let mut kept: Vec<(CowMap<u16, u32>, BTreeMap<u16, u32>)> = Vec::new();
        for step in steps {
            match step {
                Step::Insert(k, v) => prop_assert_eq!(map.insert(k, v), model.insert(k, v)),
                Step::Append(v) => {
                    let k = model.keys().next_back().map_or(0, |k| k + 1);
                    prop_assert_eq!(map.insert(k, v), model.insert(k, v));
                }
                Step::Remove(k) => prop_assert_eq!(map.remove(&k), model.remove(&k)),
                Step::RemoveRun(from, n) => {
                    for k in from..from + n {
                        prop_assert_eq!(map.remove(&k), model.remove(&k));
                    }
                }
                Step::RemoveFirst => {
                    let k = model.keys().next().copied().unwrap_or(0);
                    prop_assert_eq!(map.remove(&k), model.remove(&k));
                }
                Step::Change(k, v) => {
                    let (a, b) = (map.get_mut(&k), model.get_mut(&k));
                    prop_assert_eq!(a.is_some(), b.is_some());
                    if let (Some(a), Some(b)) = (a, b) {
                        (*a, *b) = (v, v);
                    }
                }
                Step::SplitBelow(k) => {
                    let above = model.split_off(&k);
                    let below = core::mem::replace(&mut model, above);
                    check(&map.split_below(&k), &below);
                }
                Step::Keep => kept.push((map.clone(), model.clone())),
            }
        }
        check(&map, &model);
        for probe in probes {
            prop_assert_eq!(map.get(&probe), model.get(&probe));
            prop_assert_eq!(map.floor(&probe), model.range(..=probe).next_back());
            let floor = map.clone().floor_mut(&probe).map(|(key, value)| (*key, *value));
            prop_assert_eq!(floor, model.range(..=probe).next_back().map(|(key, value)| (*key, *value)));
            prop_assert!(map.iter_from(Start::At(&probe)).eq(model.range(probe..)));
            prop_assert!(map.iter_from(Start::Beyond(&probe)).eq(model.range(probe + 1..)));
            prop_assert!(map.iter_back_from(Start::At(&probe)).eq(model.range(..=probe).rev()));
            prop_assert!(map.iter_back_from(Start::Beyond(&probe)).eq(model.range(..probe).rev()));
        }
        for (map, model) in &kept {
            check(map, model);
        }
    }
}

#[test]
fn a_removed_map_is_freed_incrementally_except_for_shared_nodes() {
    let mut map = CowMap::new();
    for k in 0..10_000u16 {
        map.insert(k, u32::from(k));
    }
    let kept = map.clone();
    let mut debris = map.into_debris();
    let mut shed = 0;
    while debris.drop_slice(&mut 100, |_| shed += 1) {}
    assert_eq!(shed, 0);
    assert_eq!(kept.iter().count(), 10_000);
    let mut debris = kept.into_debris();
    let mut slices = 1;
    while debris.drop_slice(&mut 100, |_| shed += 1) {
        slices += 1;
    }
    assert_eq!(shed, 10_000);
    assert!(slices > 50);
}
