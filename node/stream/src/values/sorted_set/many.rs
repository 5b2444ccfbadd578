//! Members of a large sorted set. Each lies once, at its place in the order; what leads there is its score, found by a hash
//! of it.

use super::{ShortScore, member_at, place_of, score_of_bytes};
use crate::containers::{PackedMap, Run, Runs};
use alloc::vec::Vec;
use bytes::Bytes;
use siphasher::sip::SipHasher13;

/// Invariant: `scores` holds the score of each member of `order`, and no other.
#[derive(Clone, Default)]
pub(super) struct Many {
    /// See [`place_of`].
    pub(super) order: PackedMap,
    /// By [`name_of`]: a [`ShortScore`], or where members share a name the whole scores of all of them.
    scores: PackedMap,
}

/// Ten million members have some fifty pairs with one name. To make many that share one takes more tries than anybody has.
fn name_of(member: &[u8]) -> [u8; 5] {
    let hash = SipHasher13::new().hash(member);
    // In the tests of this crate there are eight names.
    let [name @ .., _, _, _] = if cfg!(test) { hash & 7 << 61 } else { hash }.to_be_bytes();
    name
}

fn read(scores: &[u8]) -> impl Iterator<Item = f64> {
    let (one, all) = if scores.len() <= 8 { (Some(scores), &[][..]) } else { (None, scores) };
    one.into_iter().chain(all.chunks(8)).map(ShortScore::read)
}

impl Many {
    pub(super) fn score(&self, member: &[u8]) -> Option<f64> {
        let scores = self.scores.get(&name_of(member))?;
        read(scores).find(|score| self.order.contains(&place_of(*score, member)))
    }

    /// Adds a member, or gives one another score than the `old` one that it has.
    pub(super) fn put(&mut self, member: &[u8], old: Option<f64>, score: f64) {
        if let Some(old) = old {
            self.order.remove(&place_of(old, member));
        }
        self.order.insert(&place_of(score, member), &[]);
        self.change_scores(member, |scores| match scores.iter_mut().find(|here| Some(**here) == old) {
            Some(here) => *here = score,
            None => scores.push(score),
        });
    }

    /// Removes a member with the score that it has.
    pub(super) fn remove(&mut self, member: &[u8], score: f64) {
        self.order.remove(&place_of(score, member));
        self.change_scores(member, |scores| {
            if let Some(at) = scores.iter().position(|here| *here == score) {
                scores.swap_remove(at);
            }
        });
    }

    fn change_scores(&mut self, member: &[u8], change: impl FnOnce(&mut Vec<f64>)) {
        let name = name_of(member);
        let mut scores: Vec<f64> = self.scores.get(&name).into_iter().flat_map(read).collect();
        change(&mut scores);
        match &scores[..] {
            [] => {
                self.scores.remove(&name);
            }
            [score] => {
                self.scores.insert(&name, ShortScore::of(*score).as_ref());
            }
            scores => {
                let all: Vec<u8> = scores.iter().flat_map(|score| ShortScore::of(*score).0).collect();
                self.scores.insert(&name, &all);
            }
        }
    }

    /// Estimated.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.order.memory_bytes() + self.scores.memory_bytes()
    }

    /// Takes the next run of places; false if it does not fit behind what is there.
    pub(super) fn push_run(&mut self, bound: Bytes, run: Run) -> bool {
        let is_place = |place: &[u8]| place.len() >= 8 && !score_of_bytes(place).is_nan();
        if !run.pairs().all(|(place, _)| is_place(place)) || !self.order.push_run(bound, run.clone()) {
            return false;
        }
        for (place, _) in run.pairs() {
            let (member, score) = member_at(place);
            self.change_scores(member, |scores| scores.push(score));
        }
        true
    }

    /// For dropping in slices.
    pub(super) fn into_runs(self) -> impl Iterator<Item = Runs> {
        [self.order, self.scores].into_iter().filter_map(PackedMap::into_runs)
    }
}
