//! Compares a packed list with a plain sequence.

use super::*;
use alloc::collections::VecDeque;
use proptest::prelude::*;

type Model = VecDeque<Vec<u8>>;

fn check(list: &PackedList, model: &Model) {
    assert_eq!(list.len(), model.len() as u64);
    assert!(list.iter_from(0).eq(model.iter().map(|s| &s[..])));
    assert!(list.iter_back().eq(model.iter().rev().map(|s| &s[..])));
    let bytes: usize = model.iter().map(|string| varint::str_len(string)).sum();
    assert_eq!(list.bytes, bytes as u64);
    if let Form::Many(runs) = &list.form {
        assert!(runs.len() > 1);
        assert!(runs.iter().all(|(_, run)| run.is_sound(1)));
    }
}

#[derive(Debug, Clone)]
enum Step {
    Push(bool, Vec<u8>),
    Pop(bool),
    Set(usize, Vec<u8>),
    Insert(usize, Vec<u8>),
    Remove(Vec<u8>, u64, bool),
    Shorten(u64, bool),
}

fn any_step() -> impl Strategy<Value = Step> {
    let string = || prop_oneof![3 => (0..4u8).prop_map(|n| alloc::vec![n]), 2 => prop::collection::vec(any::<u8>(), 0..30), 1 => Just(alloc::vec![7; 90])];
    let place = || prop_oneof![2 => 0..300usize, 1 => Just(11usize)];
    prop_oneof![
        8 => (any::<bool>(), string()).prop_map(|(front, string)| Step::Push(front, string)),
        2 => any::<bool>().prop_map(Step::Pop),
        3 => (place(), string()).prop_map(|(at, string)| Step::Set(at, string)),
        12 => (place(), string()).prop_map(|(at, string)| Step::Insert(at, string)),
        1 => (string(), 0..9u64, any::<bool>()).prop_map(|(string, most, back)| Step::Remove(string, most, back)),
        1 => (0..40u64, any::<bool>()).prop_map(|(count, front)| Step::Shorten(count, front)),
    ]
}

fn step(list: &mut PackedList, model: &mut Model, step: Step) {
    match step {
        Step::Push(true, string) => {
            list.push_front(&string);
            model.push_front(string);
        }
        Step::Push(false, string) => {
            list.push_back(&string);
            model.push_back(string);
        }
        Step::Pop(true) => assert_eq!(list.pop_front().map(Vec::from), model.pop_front()),
        Step::Pop(false) => assert_eq!(list.pop_back().map(Vec::from), model.pop_back()),
        Step::Set(at, string) => {
            assert_eq!(list.set(at as u64, &string), at < model.len());
            model.get_mut(at).into_iter().for_each(|there| *there = string.clone());
        }
        Step::Insert(at, string) => {
            list.insert(at as u64, &string);
            model.insert(at.min(model.len()), string);
        }
        Step::Remove(string, most, from_back) => {
            let mut places: Vec<usize> = (0..model.len()).filter(|at| model[*at] == string).collect();
            if from_back {
                places.reverse();
            }
            places.truncate(most as usize);
            places.sort_unstable();
            assert_eq!(list.remove(&string, most, from_back), places.len() as u64);
            places.into_iter().rev().for_each(|at| drop(model.remove(at)));
        }
        Step::Shorten(count, in_front) => {
            list.shorten(count, in_front);
            let count = (count as usize).min(model.len());
            drop(if in_front { model.drain(..count) } else { model.drain(model.len() - count..) });
        }
    }
}

proptest! {
    #[test]
    fn a_packed_list_behaves_like_a_plain_sequence(steps in prop::collection::vec(any_step(), 0..500)) {
        let (mut list, mut model) = (PackedList::default(), Model::new());
        for (number, one) in steps.into_iter().enumerate() {
            step(&mut list, &mut model, one);
            if number % 50 == 0 {
                check(&list, &model);
            }
        }
        check(&list, &model);
        for index in 0..=model.len() {
            prop_assert!(list.iter_from(index as u64).eq(model.iter().skip(index).map(|s| &s[..])));
        }
        // Copying the runs as a snapshot does gives the same list, with the same run boundaries.
        let (mut copy, mut after) = (PackedList::default(), None);
        while let Some((bound, run)) = list.run_after(after.as_deref()) {
            prop_assert!(copy.push_run(bound.clone(), run.clone()));
            after = Some(bound);
        }
        check(&copy, &model);
    }
}

#[test]
fn a_queue_keeps_working_when_run_numbers_run_out() {
    for in_front in [true, false] {
        let (mut list, mut model) = (PackedList::default(), Model::new());
        for number in 0..4000u32 {
            let string = alloc::vec![number as u8; 40];
            step(&mut list, &mut model, Step::Push(in_front, string));
            if number > 5 {
                step(&mut list, &mut model, Step::Pop(!in_front));
            }
        }
        check(&list, &model);
    }
}
