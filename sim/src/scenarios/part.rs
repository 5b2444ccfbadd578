//! The parts of which a plan is made, and the rule by which they are combined.

use std::ops::RangeInclusive;

use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};

use super::hazard::{Hazard, Hazards};

/// What one part, or all parts of a plan together, need and do.
#[derive(Debug, Clone)]
pub(super) struct Terms {
    pub(super) nodes: RangeInclusive<u32>,
    pub(super) shards: RangeInclusive<u32>,
    brings: Hazards,
    excludes: Hazards,
}

impl Terms {
    pub(super) const fn new(nodes: RangeInclusive<u32>, shards: RangeInclusive<u32>) -> Self {
        Self { nodes, shards, brings: Hazards::of(&[]), excludes: Hazards::of(&[]) }
    }

    pub(super) fn has(&self, hazard: Hazard) -> bool {
        self.brings.meets(Hazards::of(&[hazard]))
    }

    /// Adds a hazard that needs no part, unless one excludes it.
    pub(super) fn try_bring(&mut self, hazard: Hazard) -> bool {
        self.admit(&Part::new(()).brings(&[hazard]).terms)
    }

    /// Adds the terms of a further part if they agree with these.
    fn admit(&mut self, other: &Self) -> bool {
        let common = |a: &RangeInclusive<u32>, b: &RangeInclusive<u32>| {
            *a.start().max(b.start())..=*a.end().min(b.end())
        };
        let (nodes, shards) = (common(&self.nodes, &other.nodes), common(&self.shards, &other.shards));
        if nodes.is_empty()
            || shards.is_empty()
            || self.brings.meets(other.excludes)
            || self.excludes.meets(other.brings)
        {
            return false;
        }
        *self = Self {
            nodes,
            shards,
            brings: self.brings.with(other.brings),
            excludes: self.excludes.with(other.excludes),
        };
        true
    }
}

/// An environment, an operation, a workload or a kind of fault.
pub(super) struct Part<T> {
    /// How often it is chosen, compared with the others of its menu.
    weight: u32,
    terms: Terms,
    pub(super) content: T,
}

impl<T> Part<T> {
    pub(super) const fn new(content: T) -> Self {
        Self { weight: 1, terms: Terms::new(1..=9, 1..=3), content }
    }

    pub(super) const fn weight(mut self, weight: u32) -> Self {
        self.weight = weight;
        self
    }

    pub(super) const fn nodes(mut self, nodes: RangeInclusive<u32>) -> Self {
        self.terms.nodes = nodes;
        self
    }

    pub(super) const fn shards(mut self, shards: RangeInclusive<u32>) -> Self {
        self.terms.shards = shards;
        self
    }

    pub(super) const fn brings(mut self, hazards: &[Hazard]) -> Self {
        self.terms.brings = self.terms.brings.with(Hazards::of(hazards));
        self
    }

    /// No other part may bring these. A part that excludes what it brings is the only one of its kind.
    pub(super) const fn excludes(mut self, hazards: &[Hazard]) -> Self {
        self.terms.excludes = self.terms.excludes.with(Hazards::of(hazards));
        self
    }

    /// Takes back an exclusion that is usual for its kind.
    pub(super) const fn bears(mut self, hazards: &[Hazard]) -> Self {
        self.terms.excludes = self.terms.excludes.without(Hazards::of(hazards));
        self
    }
}

/// The parts of one kind that a preset may use.
pub(super) struct Menu<T: 'static> {
    /// In every run.
    pub(super) always: &'static [&'static Part<T>],
    pub(super) optional: &'static [&'static Part<T>],
    /// A run has one of these numbers of optional parts, if enough of them agree.
    pub(super) counts: &'static [usize],
}

impl<T> Menu<T> {
    pub(super) const NONE: Self = Self::all_of(&[]);

    pub(super) const fn all_of(always: &'static [&'static Part<T>]) -> Self {
        Self { always, optional: &[], counts: &[0] }
    }

    pub(super) const fn some_of(counts: &'static [usize], optional: &'static [&'static Part<T>]) -> Self {
        Self::NONE.and_some_of(counts, optional)
    }

    pub(super) const fn and_some_of(
        self,
        counts: &'static [usize],
        optional: &'static [&'static Part<T>],
    ) -> Self {
        Self { always: self.always, optional, counts }
    }

    /// Starts the choice of a run with the parts that are in every run.
    pub(super) fn open(&self, terms: &mut Terms, rng: &mut StdRng) -> Choice<T> {
        for part in self.always {
            assert!(terms.admit(&part.terms), "the fixed parts of a preset disagree");
        }
        let left = self.counts.choose(rng).copied().unwrap_or(0);
        Choice { chosen: self.always.to_vec(), candidates: self.optional.to_vec(), left }
    }
}

/// The parts that a run has from one menu.
pub(super) struct Choice<T: 'static> {
    pub(super) chosen: Vec<&'static Part<T>>,
    candidates: Vec<&'static Part<T>>,
    /// How many more are wanted.
    left: usize,
}

impl<T> Choice<T> {
    pub(super) fn has(&self, part: &Part<T>) -> bool {
        self.chosen.iter().any(|chosen| std::ptr::eq(*chosen, part))
    }

    pub(super) fn nodes_min(&self) -> u32 {
        self.chosen.iter().map(|part| *part.terms.nodes.start()).max().unwrap_or(1)
    }

    /// Chooses up to `most` further parts that agree with the `terms`.
    pub(super) fn extend(&mut self, most: usize, terms: &mut Terms, rng: &mut StdRng) {
        let until = self.left.saturating_sub(most);
        while self.left > until {
            let Ok(&part) = self.candidates.choose_weighted(rng, |part| part.weight) else { return };
            self.left -= usize::from(self.try_add(part, terms));
        }
    }

    /// Chooses one further part by the `seed` itself. Any short range of seeds then has each part in proportion to its weight,
    /// whereas random choices would often leave a rare one out.
    pub(super) fn take_turn(&mut self, seed: u64, terms: &mut Terms) {
        // The multiples of the golden ratio are spread evenly over the unit interval.
        let fraction = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        let total: u64 = self.candidates.iter().map(|part| u64::from(part.weight)).sum();
        let mut turns =
            self.candidates.iter().flat_map(|part| std::iter::repeat_n(*part, part.weight as usize));
        if let Some(part) = turns.nth(((fraction * total) >> 32) as usize).filter(|_| self.left > 0) {
            self.left -= usize::from(self.try_add(part, terms));
        }
    }

    /// Chooses most of the `wanted` parts that are on the menu, in addition to the usual number.
    pub(super) fn prefer(
        &mut self,
        wanted: impl Iterator<Item = &'static Part<T>>,
        terms: &mut Terms,
        rng: &mut StdRng,
    ) {
        for part in wanted {
            if rng.random_bool(0.7) {
                self.try_add(part, terms);
            }
        }
    }

    fn try_add(&mut self, part: &'static Part<T>, terms: &mut Terms) -> bool {
        let Some(at) = self.candidates.iter().position(|candidate| std::ptr::eq(*candidate, part)) else {
            return false;
        };
        self.candidates.remove(at);
        let is_admitted = terms.admit(&part.terms);
        self.chosen.extend(is_admitted.then_some(part));
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    static CRASHES: Part<char> = Part::new('c').brings(&[Hazard::Crash]);
    static FRAGILE: Part<char> = Part::new('f').excludes(&[Hazard::Crash]);
    static SMALL: Part<char> = Part::new('s').nodes(1..=2);
    static LARGE: Part<char> = Part::new('l').nodes(3..=9);
    static MENU: Menu<char> = Menu::some_of(&[4], &[&CRASHES, &FRAGILE, &SMALL, &LARGE]);

    #[test]
    fn any_few_consecutive_seeds_have_every_part() {
        let draw = |seed| {
            let mut terms = Terms::new(1..=9, 1..=3);
            let mut choice = MENU.open(&mut terms, &mut StdRng::seed_from_u64(seed));
            choice.take_turn(seed, &mut terms);
            choice.chosen[0].content
        };
        for first in 0..100 {
            assert_eq!(std::collections::BTreeSet::from_iter((first..first + 6).map(draw)).len(), 4);
        }
    }

    #[test]
    fn only_parts_that_agree_are_combined() {
        let draw = |seed| {
            let (mut terms, mut rng) = (Terms::new(1..=9, 1..=3), StdRng::seed_from_u64(seed));
            let mut choice = MENU.open(&mut terms, &mut rng);
            choice.extend(usize::MAX, &mut terms, &mut rng);
            let mut names: Vec<char> = choice.chosen.iter().map(|part| part.content).collect();
            names.sort_unstable();
            String::from_iter(names)
        };
        let drawn: std::collections::BTreeSet<String> = (0..100).map(draw).collect();
        assert_eq!(Vec::from_iter(drawn), ["cl", "cs", "fl", "fs"]);
    }
}
