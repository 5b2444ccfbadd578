use super::*;
use alloc::collections::BTreeMap;
use proptest::prelude::*;

#[derive(Debug, Clone)]
enum Step {
    Set(EntryId, PendingRow),
    /// Adds rows with consecutive IDs, as a delivery does.
    Deliver {
        rows: u8,
        owner: u32,
        delivered_ms: u64,
    },
    Release(EntryId),
    Remove(EntryId),
    /// Acknowledges this many of the first rows.
    RemoveFirst(u8),
    RemoveOwner(u32),
    /// Adds or removes a run of rows whose IDs are this far apart.
    InsertRun(EntryId, u64, PendingRow),
    RemoveRun(EntryId, u64),
}

fn any_id() -> impl Strategy<Value = EntryId> {
    prop_oneof![
        20 => (0..1500u64).prop_map(|ms| EntryId::new(ms, 0)),
        1 => (any::<u64>(), any::<u64>()).prop_map(|(ms, seq)| EntryId::new(ms, seq)),
    ]
}

fn any_row() -> impl Strategy<Value = PendingRow> {
    let delivered = prop_oneof![20 => 1000..1100u64, 1 => any::<u64>()];
    let deliveries = prop_oneof![20 => 0..9u64, 1 => any::<u64>()];
    (0..4u32, delivered, deliveries).prop_map(|(owner, delivered_ms, deliveries)| PendingRow {
        owner,
        time_or_place: delivered_ms,
        deliveries,
    })
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (any_id(), any_row()).prop_map(|(id, row)| Step::Set(id, row)),
        4 => (1..120u8, 0..4u32, 1000..1100u64)
            .prop_map(|(rows, owner, delivered_ms)| Step::Deliver { rows, owner, delivered_ms }),
        3 => any_id().prop_map(Step::Release),
        8 => any_id().prop_map(Step::Remove),
        2 => (1..90u8).prop_map(Step::RemoveFirst),
        6 => (any_id(), 1..4u64, any_row()).prop_map(|(id, gap, row)| Step::InsertRun(id, gap, row)),
        6 => (any_id(), 1..4u64).prop_map(|(id, gap)| Step::RemoveRun(id, gap)),
        1 => (0..4u32).prop_map(Step::RemoveOwner),
    ]
}

fn check(list: &PendingList, model: &BTreeMap<EntryId, PendingRow>) {
    let all: Vec<_> = model.iter().map(|(id, row)| (*id, *row)).collect();
    assert_eq!(list.len(), all.len() as u64);
    assert!(list.iter().eq(all.iter().copied()));
    assert_eq!(list.first(), all.first().map(|(id, _)| *id));
    assert_eq!(list.last(), all.last().map(|(id, _)| *id));
    let owned = || all.iter().copied().filter(|(_, row)| !row.is_released());
    assert_eq!(list.oldest_ms(), owned().map(|(_, row)| row.time_or_place).min());
    let mut oldest_first: Vec<_> = all.iter().copied().filter(|(_, row)| row.is_released()).collect();
    oldest_first.sort_by_key(|(_, row)| row.time_or_place);
    assert_eq!(list.released(), oldest_first.len() as u64);
    let mut old: Vec<_> = owned().filter(|(_, row)| row.time_or_place <= 1050).collect();
    old.sort_by_key(|(id, row)| (row.time_or_place, *id));
    oldest_first.append(&mut old);
    assert!(list.oldest_first(Some(1050)).eq(oldest_first));
    let from = EntryId::new(700, 0);
    let above = || all.iter().copied().filter(move |(id, _)| *id >= from);
    assert!(list.iter_from(from).eq(above()));
    let old = |row: &PendingRow| row.is_released() || row.time_or_place <= 1050;
    assert!(list.iter_delivered_by(from, Some(1050)).eq(above().filter(|(_, row)| old(row))));
    for owner in (0..4).chain([NOBODY]) {
        assert!(list.iter_owned_from(owner, from).eq(above().filter(|(_, row)| row.owner == owner)));
    }
    let in_chunks: usize = list.chunks.iter().map(|(_, chunk)| chunk.rows.len()).sum();
    assert_eq!(in_chunks, all.len());
    assert!(list.chunks.iter().all(|(_, chunk)| (1..=CHUNK_MAX).contains(&chunk.rows.len())));
    assert_eq!(list.by_age.len(), list.chunks.len());
    let owned: u64 = list.by_owner.iter().map(|(_, count)| u64::from(*count)).sum();
    assert_eq!(owned, list.len());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn a_pending_list_finds_its_rows_by_id_by_owner_and_by_age(
        steps in prop::collection::vec(step(), 0..120),
    ) {
        let (mut list, mut model) = (PendingList::default(), BTreeMap::new());
        for (at, step) in steps.into_iter().enumerate() {
            match step {
                Step::Set(id, row) => prop_assert_eq!(list.set(id, row), model.insert(id, row)),
                Step::Deliver { rows, owner, delivered_ms } => {
                    for _ in 0..rows {
                        let last = model.keys().rev().find(|id| id.ms < 1_000_000).copied();
                        let id = EntryId::new(last.map_or(1, |id| id.ms + 1), 0);
                        let row = PendingRow { owner, time_or_place: delivered_ms, deliveries: 1 };
                        prop_assert_eq!(list.set(id, row), model.insert(id, row));
                    }
                }
                Step::Release(id) => {
                    let row = PendingRow { owner: NOBODY, time_or_place: list.next_place().0, deliveries: 3 };
                    prop_assert_eq!(list.set(id, row), model.insert(id, row));
                }
                Step::Remove(id) => prop_assert_eq!(list.remove(id), model.remove(&id)),
                Step::RemoveFirst(rows) => {
                    for _ in 0..rows {
                        let id = model.keys().next().copied().unwrap_or(EntryId::MIN);
                        prop_assert_eq!(list.remove(id), model.remove(&id));
                    }
                }
                Step::InsertRun(first, gap, row) => {
                    let ids = Vec::from_iter((0..40).map(|n| EntryId::new(first.ms / 2 + n * gap, first.seq)));
                    for id in &ids[..list.insert_run(&ids, row)] {
                        prop_assert_eq!(model.insert(*id, row), None);
                    }
                }
                Step::RemoveRun(from, gap) => {
                    let ids = Vec::from_iter(model.range(from..).map(|(id, _)| *id).step_by(gap as usize).take(40));
                    let (count, owner) = list.remove_run(&ids).unwrap_or_default();
                    prop_assert_eq!(count == 0, ids.is_empty());
                    for id in &ids[..count] {
                        prop_assert_eq!(model.remove(id).map(|row| row.owner()), Some(owner));
                    }
                }
                Step::RemoveOwner(owner) => {
                    let before = model.len();
                    model.retain(|_, row| row.owner != owner);
                    prop_assert_eq!(list.remove_owner(owner), (before - model.len()) as u64);
                }
            }
            if at % 8 == 0 {
                check(&list, &model);
            }
        }
        check(&list, &model);
    }
}

#[test]
fn released_rows_keep_a_chunk_in_the_narrow_form() {
    let mut list = PendingList::default();
    let plain = PendingRow { owner: 1, time_or_place: 1_700_000_000_000, deliveries: 1 };
    for at in 0..10 {
        list.set(EntryId::new(1_700_000_000_000 + at, at), plain);
    }
    for at in [7, 2, 5] {
        let row = PendingRow { owner: NOBODY, time_or_place: list.next_place().0, deliveries: 1 };
        list.set(EntryId::new(1_700_000_000_000 + at, at), row);
    }
    let places: Vec<_> = list.oldest_first(None).map(|(id, row)| (id.seq, row.time_or_place)).collect();
    assert_eq!(places, [(7, 1), (2, 2), (5, 3)]);
    assert!(list.chunks.iter().all(|(_, chunk)| matches!(chunk.rows, Rows::Narrow { .. })));
}

#[test]
fn rows_that_do_not_fit_the_narrow_form_keep_their_values() {
    let mut list = PendingList::default();
    let plain = PendingRow { owner: 1, time_or_place: 1_700_000_000_000, deliveries: 1 };
    let odd = PendingRow { owner: NOBODY - 1, time_or_place: 0, deliveries: u64::MAX };
    for at in 0..10 {
        list.set(EntryId::new(1_700_000_000_000 + at, at), plain);
    }
    let wide = EntryId::new(u64::MAX, u64::MAX);
    list.set(wide, odd);
    assert_eq!(list.get(wide), Some(odd));
    list.set(EntryId::new(1_700_000_000_003, 3), odd);
    assert_eq!(list.get(EntryId::new(1_700_000_000_003, 3)), Some(odd));
    assert_eq!(list.get(EntryId::new(1_700_000_000_004, 4)), Some(plain));
    assert_eq!(list.oldest_ms(), Some(0));
}
