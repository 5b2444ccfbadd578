//! A linearizability checker. It looks for an order of the calls on a key, each placed between its request and its
//! reply, that explains every reply. A call with an unknown outcome may be placed anywhere after its request, or left
//! out.
//!
//! The algorithm is Wing and Gong's depth-first search over the calls that may come next, with Lowe's cache of visited
//! pairs of placed calls and state. Three rules keep it short. A call that changes nothing is placed as soon as its
//! reply fits. Calls with an unknown outcome are tried only where no other call makes progress. Orders with few of
//! those in a row are tried first.

use std::{
    collections::{BTreeMap, HashSet},
    fmt::Debug,
    hash::{Hash, Hasher},
};

use weir_checker::check::Violation;

/// A sequential model of one key, which defines the correct behavior.
pub(crate) trait Model: Clone + Eq + Hash {
    /// A call.
    type Asked: Debug;
    /// A reply.
    type Told: PartialEq + Debug;
    /// The number of states that the search visits before it leaves a key undecided.
    const STATES_MAX: usize;
    /// Returns the next state, and the reply of a correct server.
    fn apply(&self, asked: &Self::Asked) -> (Self, Self::Told);
    /// Whether the call can get the same reply both when it changes the state and when it does not.
    fn may_hide_a_change(_asked: &Self::Asked) -> bool {
        false
    }
}

/// One call of a client. Rejected calls are left out, because they had no effect.
#[derive(Debug, Clone)]
pub(crate) struct Call<Asked, Told> {
    /// The index of the key.
    pub(crate) key: usize,
    pub(crate) client: u32,
    /// The time of the request, in microseconds.
    pub(crate) started: u64,
    pub(crate) ended: u64,
    pub(crate) asked: Asked,
    /// The reply, or `None` if the outcome is unknown.
    pub(crate) told: Option<Told>,
}

enum Search<'a, Asked, Told> {
    Explained,
    GaveUp,
    /// Of the calls that no order could place, the one that ended first.
    Stuck(&'a Call<Asked, Told>),
}

/// Checks the calls on each key, starting from the state `first`. `names` has the names of the keys.
///
/// Returns the violations of `invariant`, and the number of keys that the search gave up on.
pub(crate) fn check<M: Model>(
    invariant: &'static str,
    calls: &[Call<M::Asked, M::Told>],
    names: &[String],
    first: &M,
) -> (Vec<Violation>, usize) {
    let (mut found, mut undecided) = (Vec::new(), 0);
    for (key, calls) in by_key(calls) {
        match search(&calls, first.clone()) {
            Search::Explained => {}
            Search::GaveUp => undecided += 1,
            Search::Stuck(call) => {
                let text = format!(
                    "{}: not linearizable: c{} sent {:?} and received {:?}",
                    names[key], call.client, call.asked, call.told
                );
                found.push(Violation { invariant, at: call.started, text });
            }
        }
    }
    (found, undecided)
}

/// Counts the violations in a sequence of calls on one key that do not overlap in time.
#[cfg(test)]
pub(crate) fn violations_of<M: Model + Default>(calls: Vec<(M::Asked, M::Told)>) -> usize {
    let one_after_another = calls.into_iter().zip(0u64..).map(|((asked, told), at)| Call {
        key: 0,
        client: 1,
        started: at * 10,
        ended: at * 10 + 5,
        asked,
        told: Some(told),
    });
    let calls: Vec<_> = one_after_another.collect();
    let (found, undecided) = check("a test", &calls, &["k".to_owned()], &M::default());
    assert_eq!(undecided, 0);
    found.len()
}

fn by_key<Asked, Told>(calls: &[Call<Asked, Told>]) -> BTreeMap<usize, Vec<&Call<Asked, Told>>> {
    let mut by_key: BTreeMap<usize, Vec<&Call<Asked, Told>>> = BTreeMap::new();
    for call in calls {
        by_key.entry(call.key).or_default().push(call);
    }
    by_key
}

fn search<'a, M: Model>(calls: &[&'a Call<M::Asked, M::Told>], first: M) -> Search<'a, M::Asked, M::Told> {
    let (mut known, mut unknown): (Vec<&'a Call<_, _>>, Vec<&'a Call<_, _>>) =
        calls.iter().partition(|call| call.told.is_some());
    known.sort_by_key(|call| call.started);
    unknown.sort_by_key(|call| call.started);
    let mut outcome = Search::GaveUp;
    for in_a_row_max in [1, 2, usize::MAX] {
        outcome = search_within(&known, &unknown, first.clone(), in_a_row_max);
        if unknown.is_empty() || !matches!(outcome, Search::Stuck(_)) {
            break;
        }
    }
    outcome
}

/// `in_a_row_max` limits how many calls with an unknown outcome are placed consecutively.
fn search_within<'a, M: Model>(
    known: &[&'a Call<M::Asked, M::Told>],
    unknown: &[&'a Call<M::Asked, M::Told>],
    first: M,
    in_a_row_max: usize,
) -> Search<'a, M::Asked, M::Told> {
    let mut seen = HashSet::new();
    let Some(frame) = Frame::new(Placed::default(), first, known, unknown) else {
        return Search::Explained;
    };
    let mut furthest = (known[frame.first_end].ended, frame.first_end);
    let mut stack = vec![frame];
    while let Some(frame) = stack.last_mut() {
        let Some((placed, state)) = frame.next(known, unknown, in_a_row_max) else {
            stack.pop();
            continue;
        };
        if seen.len() >= M::STATES_MAX {
            return Search::GaveUp;
        }
        if !seen.insert(fingerprint(&placed, &state)) {
            continue;
        }
        let Some(frame) = Frame::new(placed, state, known, unknown) else { return Search::Explained };
        furthest = furthest.max((known[frame.first_end].ended, frame.first_end));
        stack.push(frame);
    }
    Search::Stuck(known[furthest.1])
}

/// The set of calls that have been placed in the order.
#[derive(Clone, Default, Hash)]
struct Placed {
    /// The calls with a reply are sorted by their start. All of them before this index are placed.
    base: usize,
    /// The indexes of the placed calls with a reply that come after `base`, sorted.
    ahead: Vec<usize>,
    /// The indexes of the placed calls without a reply, sorted.
    unknown: Vec<usize>,
    /// The number of consecutive calls without a reply at the end of the order.
    in_a_row: usize,
}

impl Placed {
    fn with_known(&self, at: usize) -> Self {
        let mut with = Self { in_a_row: 0, ..self.clone() };
        if let Err(slot) = with.ahead.binary_search(&at) {
            with.ahead.insert(slot, at);
        }
        let done = with.ahead.iter().enumerate().take_while(|(n, at)| **at == self.base + n).count();
        with.ahead.drain(..done);
        with.base += done;
        with
    }

    fn with_unknown(&self, at: usize) -> Self {
        let mut with = Self { in_a_row: self.in_a_row + 1, ..self.clone() };
        if let Err(slot) = with.unknown.binary_search(&at) {
            with.unknown.insert(slot, at);
        }
        with
    }
}

/// A node of the search tree: the calls placed so far, and the candidates for the next one.
struct Frame<M> {
    placed: Placed,
    state: M,
    /// The unplaced call with a reply that ends first. The next call to be placed must have started before its end.
    first_end: usize,
    /// The candidates whose reply fits, each with the state after it. The most promising one is last.
    answered: Vec<(usize, M)>,
    /// The next call without a reply to try, after all other candidates. `None` if none has to be tried.
    unknown: Option<usize>,
}

impl<M: Model> Frame<M> {
    /// Returns `None` if every call with a reply has been placed.
    fn new(
        placed: Placed,
        state: M,
        known: &[&Call<M::Asked, M::Told>],
        unknown: &[&Call<M::Asked, M::Told>],
    ) -> Option<Self> {
        let mut open = Vec::new();
        let mut first_end = placed.base;
        for (at, call) in known.iter().enumerate().skip(placed.base) {
            if call.started > known[first_end].ended {
                break;
            }
            if placed.ahead.binary_search(&at).is_err() {
                open.push(at);
                if call.ended < known[first_end].ended {
                    first_end = at;
                }
            }
        }
        let end = known.get(first_end)?.ended;
        open.retain(|at| known[*at].started <= end);
        // The call that ended first most likely took effect first.
        open.sort_by_key(|at| std::cmp::Reverse(known[*at].ended));
        let mut frame = Self {
            placed,
            state,
            first_end,
            answered: Vec::new(),
            unknown: (!unknown.is_empty()).then_some(0),
        };
        for at in open {
            let (next, told) = frame.state.apply(&known[at].asked);
            if known[at].told.as_ref() != Some(&told) {
                continue;
            }
            if next == frame.state && !M::may_hide_a_change(&known[at].asked) {
                // This call changes nothing wherever it is placed, so if any valid order exists, one has it here.
                frame.answered = vec![(at, next)];
                frame.unknown = None;
                break;
            }
            frame.answered.push((at, next));
        }
        Some(frame)
    }

    /// The next step to try.
    fn next(
        &mut self,
        known: &[&Call<M::Asked, M::Told>],
        unknown: &[&Call<M::Asked, M::Told>],
        in_a_row_max: usize,
    ) -> Option<(Placed, M)> {
        if let Some((at, state)) = self.answered.pop() {
            return Some((self.placed.with_known(at), state));
        }
        if self.placed.in_a_row >= in_a_row_max {
            return None;
        }
        loop {
            let at = self.unknown?;
            let call = unknown.get(at).filter(|call| call.started <= known[self.first_end].ended);
            let Some(call) = call else {
                self.unknown = None;
                return None;
            };
            self.unknown = Some(at + 1);
            if self.placed.unknown.binary_search(&at).is_ok() {
                continue;
            }
            let (state, _) = self.state.apply(&call.asked);
            if state != self.state {
                return Some((self.placed.with_unknown(at), state));
            }
        }
    }
}

/// A 128-bit hash of a node of the search. Caching whole states would use too much memory.
fn fingerprint<M: Hash>(placed: &Placed, state: &M) -> (u64, u64) {
    let mut lanes = Lanes(0x9e37_79b9_7f4a_7c15, 0xc2b2_ae3d_27d4_eb4f);
    placed.hash(&mut lanes);
    state.hash(&mut lanes);
    (lanes.0 ^ lanes.0 >> 29, lanes.1 ^ lanes.1 >> 31)
}

/// Two independent multiplicative hashes, which give the same result on every machine.
struct Lanes(u64, u64);

impl Hasher for Lanes {
    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.write_u64(u64::from_le_bytes(word));
        }
        self.write_u64(bytes.len() as u64);
    }

    fn write_u64(&mut self, word: u64) {
        self.0 = (self.0.rotate_left(23) ^ word).wrapping_mul(0xff51_afd7_ed55_8ccd);
        self.1 = (self.1.rotate_left(29) ^ word.rotate_left(32)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    }

    fn write_u8(&mut self, word: u8) {
        self.write_u64(u64::from(word));
    }

    fn write_u32(&mut self, word: u32) {
        self.write_u64(u64::from(word));
    }

    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
