//! The members of a large sorted set. Each member is stored once, ordered by score. A second map, keyed by a hash of
//! the member, gives its score, and so its position.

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
    /// Maps the [`name_of`] a member to its [`ShortScore`]. If several members have the same hash, it holds the full
    /// scores of all of them.
    scores: PackedMap,
}

/// A 40-bit hash of a member. Among ten million members, about fifty pairs collide. Finding many members with the
/// same hash is impractical.
fn name_of(member: &[u8]) -> [u8; 5] {
    let hash = SipHasher13::new().hash(member);
    // This crate's tests use only eight hashes, so that collisions occur.
    let [name @ .., _, _, _] = if cfg!(test) { hash & 7 << 61 } else { hash }.to_be_bytes();
    name
}

/// Whether only one member has the hash that these scores belong to.
fn is_single(scores: &[u8]) -> bool {
    scores.len() <= 8
}

fn read(scores: &[u8]) -> impl Iterator<Item = f64> {
    let (one, all) = if is_single(scores) { (Some(scores), &[][..]) } else { (None, scores) };
    one.into_iter().chain(all.chunks(8)).map(ShortScore::read)
}

impl Many {
    pub(super) fn score(&self, member: &[u8]) -> Option<f64> {
        let scores = self.scores.get(&name_of(member))?;
        read(scores).find(|score| self.order.contains(&place_of(*score, member)))
    }

    /// Adds a member, or changes its score from `old`.
    pub(super) fn put(&mut self, member: &[u8], old: Option<f64>, score: f64) {
        if let Some(old) = old {
            self.order.remove(&place_of(old, member));
        }
        self.order.insert(&place_of(score, member), &[]);
        if old.is_none() && self.scores.insert_new(&name_of(member), ShortScore::of(score).as_ref()) {
            return;
        }
        self.change_scores(member, |scores| match scores.iter_mut().find(|here| Some(**here) == old) {
            Some(here) => *here = score,
            None => scores.push(score),
        });
    }

    /// Removes a member with the score that it has.
    pub(super) fn remove(&mut self, member: &[u8], score: f64) {
        self.order.remove(&place_of(score, member));
        if self.scores.remove_if(&name_of(member), is_single) {
            return;
        }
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

    /// An estimate of the memory that the members use.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.order.memory_bytes() + self.scores.memory_bytes()
    }

    /// Appends the next run of `order` from a snapshot. Returns false if it is invalid or out of order.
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

    /// Returns the runs, so that they can be freed incrementally.
    pub(super) fn into_runs(self) -> impl Iterator<Item = Runs> {
        [self.order, self.scores].into_iter().filter_map(PackedMap::into_runs)
    }
}
