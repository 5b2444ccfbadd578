//! The sorted set data type. Members are ordered by score, and then by their bytes.

mod many;
mod member_bounds;
mod span;

pub(crate) use span::Members;

use super::{Collection, Typed, Value};
use crate::base::{Draw, struct_bytes};
use crate::containers::{PackedMap, Run, Runs};
use alloc::{boxed::Box, sync::Arc, vec::Vec};
use bytes::Bytes;
use many::Many;

/// A value of type zset.
#[derive(Clone, Default)]
pub(crate) struct SortedSet {
    form: Form,
    /// See [`Collection::edits`].
    edits: u64,
}

/// How the members are stored. The form depends on the set's history, so snapshots record it.
#[derive(Clone)]
enum Form {
    /// A map from members to their [`ShortScore`]. The members are sorted by score only when a command needs that.
    Few(PackedMap),
    Many(Many),
}

impl Default for Form {
    fn default() -> Form {
        Form::Few(PackedMap::default())
    }
}

/// See [`SortedSet::differences`].
pub(crate) type Differences<'a> = Box<dyn Iterator<Item = (&'a [u8], Option<f64>)> + Send + 'a>;

/// The maximum size of the form `Few`. It is about what a small item holds (see `item.rs`).
const FEW_BYTES: u64 = if cfg!(test) { 64 } else { 1008 };

/// Encodes a score as bytes that sort like the numbers: the sign bit is flipped, and for a negative score all other
/// bits too.
pub(crate) fn score_to_bytes(score: f64) -> [u8; 8] {
    // Minus zero is equal to zero.
    let bits = (score + 0.0).to_bits();
    let ordered = if bits >> 63 == 0 { bits | 1 << 63 } else { !bits };
    ordered.to_be_bytes()
}

/// Undoes [`score_to_bytes`].
pub(crate) fn score_of_bytes(bytes: &[u8]) -> f64 {
    let ordered = bytes.first_chunk().map_or(1 << 63, |bytes| u64::from_be_bytes(*bytes));
    f64::from_bits(if ordered >> 63 == 1 { ordered & !(1 << 63) } else { !ordered })
}

/// A score without its trailing zero bytes, so that a small integer takes one or two bytes. It is used only in
/// memory: snapshots have all eight bytes of [`score_to_bytes`].
struct ShortScore([u8; 8]);

impl ShortScore {
    fn of(score: f64) -> ShortScore {
        ShortScore((score + 0.0).to_bits().to_be_bytes())
    }

    fn read(bytes: &[u8]) -> f64 {
        let mut all = [0; 8];
        all[..bytes.len()].copy_from_slice(bytes);
        f64::from_bits(u64::from_be_bytes(all))
    }
}

impl AsRef<[u8]> for ShortScore {
    fn as_ref(&self) -> &[u8] {
        &self.0[..self.0.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)]
    }
}

/// The *place* of a member, which is its sort key: its score, followed by its bytes.
fn place_of(score: f64, member: &[u8]) -> Vec<u8> {
    [&score_to_bytes(score)[..], member].concat()
}

/// Undoes [`place_of`].
fn member_at(place: &[u8]) -> (&[u8], f64) {
    (place.get(8..).unwrap_or_default(), score_of_bytes(place))
}

/// Sorts the members of a small set by score.
fn in_order(few: &PackedMap) -> Vec<(&[u8], f64)> {
    let members = few.iter().map(|(member, score)| (member, ShortScore::read(score)));
    let mut members: Vec<_> = members.collect();
    members.sort_unstable_by(|(left, one), (right, other)| one.total_cmp(other).then(left.cmp(right)));
    members
}

impl SortedSet {
    /// A set of these members.
    pub(crate) fn of<'a>(members: impl IntoIterator<Item = (&'a [u8], f64)>) -> SortedSet {
        let mut set = SortedSet::default();
        for (member, score) in members {
            set.insert(member, score);
        }
        set
    }

    pub(crate) fn score(&self, member: &[u8]) -> Option<f64> {
        match &self.form {
            Form::Few(members) => members.get(member).map(ShortScore::read),
            Form::Many(members) => members.score(member),
        }
    }

    /// Sets a member's score, which must not be NaN. Returns whether the member is new.
    pub(crate) fn insert(&mut self, member: &[u8], score: f64) -> bool {
        self.replace_score(member, self.score(member), score)
    }

    /// As [`SortedSet::insert`], for a caller that has looked up the member's `old` score.
    pub(crate) fn replace_score(&mut self, member: &[u8], old: Option<f64>, score: f64) -> bool {
        if old == Some(score) {
            return false;
        }
        match &mut self.form {
            Form::Few(members) => {
                members.insert(member, ShortScore::of(score).as_ref());
            }
            Form::Many(members) => members.put(member, old, score),
        }
        self.edits += 1;
        self.settle();
        old.is_none()
    }

    /// Removes a member, and returns whether it existed.
    pub(crate) fn remove(&mut self, member: &[u8]) -> bool {
        self.score(member).map(|score| self.remove_with_score(member, score)).is_some()
    }

    /// Removes a member that is known to have this score.
    pub(crate) fn remove_with_score(&mut self, member: &[u8], score: f64) {
        match &mut self.form {
            Form::Few(members) => {
                members.remove(member);
            }
            Form::Many(members) => members.remove(member, score),
        }
        self.edits += 1;
        self.settle();
    }

    /// Switches to the other form if the set has grown or shrunk enough.
    fn settle(&mut self) {
        match &self.form {
            Form::Few(members) if members.bytes() > FEW_BYTES => {
                let mut many = Many::default();
                members.iter().for_each(|(member, score)| many.put(member, None, ShortScore::read(score)));
                self.form = Form::Many(many);
            }
            // Use a lower threshold here, so that the next insert does not switch back.
            Form::Many(members) if members.order.bytes() <= FEW_BYTES * 3 / 4 => {
                let mut few = PackedMap::default();
                for (place, _) in members.order.iter() {
                    let (member, score) = member_at(place);
                    few.insert(member, ShortScore::of(score).as_ref());
                }
                self.form = Form::Few(few);
            }
            _ => {}
        }
    }

    /// Members with their scores, the lowest first.
    pub(crate) fn iter(&self) -> Members<'_> {
        match &self.form {
            Form::Few(members) => Box::new(in_order(members).into_iter()),
            Form::Many(members) => Box::new(members.order.iter().map(|(place, _)| member_at(place))),
        }
    }

    /// The members whose scores differ from those in `old`; `None` for one that is gone. Returns `None` if the two
    /// sets have different forms.
    pub(crate) fn differences<'a>(&'a self, old: Option<&'a SortedSet>) -> Option<Differences<'a>> {
        let few = |members: &'a PackedMap, old| -> Differences<'a> {
            Box::new(members.differences(old).map(|(member, score)| (member, score.map(ShortScore::read))))
        };
        let many = |members: &'a Many, old| -> Differences<'a> {
            Box::new(members.order.differences(old).filter_map(|(place, present)| {
                let (member, score) = member_at(place);
                // A member with a new score leaves its old place.
                (present.is_some() || members.score(member).is_none())
                    .then_some((member, present.map(|_| score)))
            }))
        };
        match (&self.form, old.map(|old| &old.form)) {
            (Form::Few(members), None) => Some(few(members, None)),
            (Form::Few(members), Some(Form::Few(old))) => Some(few(members, Some(old))),
            (Form::Many(members), None) => Some(many(members, None)),
            (Form::Many(members), Some(Form::Many(old))) => Some(many(members, Some(&old.order))),
            _ => None,
        }
    }

    /// Returns the members at the given ranks, which must not decrease.
    fn at(&self, places: Vec<u64>) -> Vec<(&[u8], f64)> {
        match &self.form {
            Form::Few(members) => {
                let few = in_order(members);
                places.into_iter().filter_map(|place| few.get(place as usize).copied()).collect()
            }
            Form::Many(members) => members.order.at(places).map(|(place, _)| member_at(place)).collect(),
        }
    }

    /// Samples members as ZRANDMEMBER does: up to `count` distinct ones if it is positive, and otherwise `-count`
    /// with repetitions.
    pub(crate) fn drawn(&self, now_ms: u64, count: i64) -> Vec<(&[u8], f64)> {
        let mut draw = Draw::new(now_ms, self.len());
        if let Ok(count) = u64::try_from(count) {
            return self.at(draw.some_below(count, self.len()).into_iter().collect());
        }
        let mut places: Vec<(u64, u64)> =
            (0..count.unsigned_abs()).map(|turn| (draw.below(self.len()), turn)).collect();
        // Sort the ranks so that one pass finds all members, and then restore the order in which they were drawn.
        places.sort_unstable();
        let members = self.at(places.iter().map(|(place, _)| *place).collect());
        let mut drawn: Vec<_> = places.iter().map(|(_, turn)| turn).zip(members).collect();
        drawn.sort_unstable_by_key(|(turn, _)| **turn);
        drawn.into_iter().map(|(_, member)| member).collect()
    }

    /// The rank and score of a member.
    pub(crate) fn rank(&self, member: &[u8], reverse: bool) -> Option<(u64, f64)> {
        let score = self.score(member)?;
        let below = match &self.form {
            Form::Few(members) => {
                in_order(members).iter().take_while(|(here, _)| *here != member).count() as u64
            }
            Form::Many(members) => members.order.rank(&place_of(score, member)),
        };
        Some((if reverse { self.len() - 1 - below } else { below }, score))
    }
}

impl Collection for SortedSet {
    fn type_name(&self) -> &'static str {
        "zset"
    }
    fn kind(&self) -> u8 {
        Self::KIND
    }
    fn len(&self) -> u64 {
        match &self.form {
            Form::Few(members) => members.len(),
            Form::Many(members) => members.order.len(),
        }
    }
    fn memory_bytes(&self) -> u64 {
        struct_bytes::<Self>()
            + match &self.form {
                Form::Few(members) => members.memory_bytes(),
                Form::Many(members) => members.memory_bytes(),
            }
    }
    fn edits(&self) -> u64 {
        self.edits
    }
    /// A small set is written as members with scores, and a large one as places.
    fn run_after(&self, after: Option<&[u8]>) -> Option<(Bytes, Run)> {
        match &self.form {
            Form::Few(members) => {
                let (bound, run) = members.run_after(after)?;
                Some((bound, run.with_values(|score| score_to_bytes(ShortScore::read(score)))))
            }
            Form::Many(members) => members.order.run_after(after),
        }
    }
    fn only_run(&mut self) -> Option<&mut Run> {
        match &mut self.form {
            Form::Few(members) => members.only_run(),
            Form::Many(_) => None,
        }
    }
    fn push_run(&mut self, bound: Bytes, run: Run) -> bool {
        if !run.is_sound(2) {
            return false;
        }
        if run.pairs().all(|(_, value)| value.is_empty()) {
            if self.len() == 0 {
                self.form = Form::Many(Many::default());
            }
            return match &mut self.form {
                Form::Few(_) => false,
                Form::Many(members) => members.push_run(bound, run),
            };
        }
        let is_score = |score: &[u8]| score.len() == 8 && !score_of_bytes(score).is_nan();
        // Before snapshot version 6, large sets were written in this form too.
        run.pairs().all(|(member, score)| is_score(score) && self.insert(member, score_of_bytes(score)))
    }
}

impl Typed for SortedSet {
    const AWAITED: bool = true;
    const KIND: u8 = 3;

    fn of(value: &Value) -> Option<&Self> {
        if let Value::SortedSet(set) = value { Some(set) } else { None }
    }
    fn of_mut(value: &mut Value) -> Option<&mut Arc<Self>> {
        if let Value::SortedSet(set) = value { Some(set) } else { None }
    }
    fn into_value(self) -> Value {
        Value::SortedSet(Arc::new(self))
    }
    fn of_run(run: Run) -> Self {
        SortedSet { form: Form::Few(PackedMap::of_run(run)), edits: 0 }
    }
    fn into_runs(self, heap: &mut dyn FnMut(Runs)) {
        if let Form::Many(members) = self.form {
            members.into_runs().for_each(heap);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::varint;
    use crate::command::{Rules, ScoreBound, Span};
    use alloc::collections::BTreeMap;
    use proptest::prelude::*;

    #[test]
    fn bytes_of_scores_compare_like_the_scores() {
        let scores =
            [f64::NEG_INFINITY, -1e300, -2.5, -1e-300, 0.0, 5e-324, 1.0, 1.5, f64::MAX, f64::INFINITY];
        assert!(scores.map(score_to_bytes).is_sorted());
        assert_eq!(scores.map(|score| score_of_bytes(&score_to_bytes(score))), scores);
        assert_eq!(score_to_bytes(-0.0), score_to_bytes(0.0));
    }

    proptest! {
        /// Covers both forms. In tests, a run holds about five of these members.
        #[test]
        fn few_members_and_many_are_in_the_same_order(steps in prop::collection::vec((0..30u8, -3..9i8, any::<bool>()), 0..90)) {
            let (mut set, mut model) = (SortedSet::default(), BTreeMap::new());
            for (number, score, goes) in steps {
                let member = alloc::format!("member{number}").into_bytes();
                let score = f64::from(score) / 2.0;
                if goes {
                    prop_assert_eq!(set.remove(&member), model.remove(&member).is_some());
                } else {
                    prop_assert_eq!(set.insert(&member, score), model.insert(member, score).is_none());
                }
                let mut order: Vec<_> = model.iter().map(|(member, score)| (&member[..], *score)).collect();
                order.sort_by(|(left, one), (right, other)| one.total_cmp(other).then(left.cmp(right)));
                prop_assert!(set.iter().eq(order.iter().copied()));
                for (rank, (member, score)) in order.iter().enumerate() {
                    prop_assert_eq!(set.rank(member, false), Some((rank as u64, *score)));
                }
                let bound = |score| ScoreBound { score, excluded: false };
                let span = Span::Scores(bound(0.0), bound(2.0));
                let inside: Vec<_> = order.into_iter().filter(|(_, score)| (0.0..=2.0).contains(score)).collect();
                prop_assert_eq!(set.span_len(&span, Rules::NEWEST), inside.len() as u64);
                prop_assert!(set.span(&span, false, Rules::NEWEST).eq(inside.iter().copied()));
                prop_assert!(set.span(&span, true, Rules::NEWEST).eq(inside.iter().rev().copied()));
            }
            // A snapshot restores the same members, in the same form and with the same run boundaries.
            let (mut copy, mut after) = (SortedSet::default(), None);
            while let Some((bound, run)) = set.run_after(after.as_deref()) {
                prop_assert!(copy.push_run(bound.clone(), run));
                after = Some(bound);
            }
            let runs = |set: &SortedSet| {
                let next = |after: &Option<Bytes>| set.run_after(after.as_deref()).map(|(bound, _)| Some(bound));
                core::iter::successors(next(&None), next).collect::<Vec<_>>()
            };
            prop_assert_eq!(runs(&copy), runs(&set));
            prop_assert_eq!(matches!(copy.form, Form::Few(_)), matches!(set.form, Form::Few(_)));
            prop_assert_eq!(copy.memory_bytes(), set.memory_bytes());
            prop_assert!(copy.iter().eq(set.iter()));
            for (member, score) in set.iter() {
                prop_assert_eq!(copy.score(member), Some(score));
            }
            // The encoding before snapshot version 6, which was by member for sets of any size.
            let (mut old, mut by_member) = (SortedSet::default(), set.iter().collect::<Vec<_>>());
            by_member.sort_unstable_by_key(|(member, _)| *member);
            for run in by_member.chunks(4) {
                let mut bytes = Vec::new();
                for (member, score) in run {
                    varint::put_str(&mut bytes, member);
                    varint::put_str(&mut bytes, &score_to_bytes(*score));
                }
                prop_assert!(old.push_run(Bytes::copy_from_slice(run[0].0), Run::new(run.len() as u32, &bytes)));
            }
            prop_assert!(old.iter().eq(set.iter()));
        }
    }
}
