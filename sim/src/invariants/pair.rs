//! What the clients of a primary and its standby observed. Times are simulated time.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use weir_checker::history::Id;

/// An append or a timer, which carries its position in [`History::writes`] as its token.
#[derive(Debug, Clone)]
pub(crate) struct Write {
    /// The cluster that it was sent to.
    pub(crate) side: usize,
    pub(crate) began: Duration,
    pub(crate) ended: Duration,
    pub(crate) outcome: Outcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// With the entry's ID, unless it is a timer.
    Acknowledged(Option<Id>),
    Refused,
    Unknown,
}

/// A forced promotion.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Takeover {
    /// The cluster that was replaced.
    pub(crate) lost_side: usize,
    /// When the operator first asked for it.
    pub(crate) asked: Duration,
    /// When the operator got the reply.
    pub(crate) promoted: Duration,
    /// The reported moment up to which data had arrived.
    pub(crate) moment: Duration,
    /// When the replaced cluster became the standby.
    pub(crate) rejoined: Duration,
}

/// A time whose writes the operator has discarded, with FLUSHALL or a rollback.
#[derive(Debug, Clone)]
pub(crate) struct Loss {
    pub(crate) side: usize,
    pub(crate) during: Range<Duration>,
    /// A rollback also sets the cluster's time back, which FLUSHALL does not.
    pub(crate) is_rollback: bool,
}

/// A function library or a user.
#[derive(Debug, Clone)]
pub(crate) struct Definition {
    pub(crate) name: String,
    pub(crate) side: usize,
    pub(crate) acknowledged: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) writes: Vec<Write>,
    pub(crate) takeover: Option<Takeover>,
    pub(crate) losses: Vec<Loss>,
    pub(crate) definitions: Vec<Definition>,
    /// The IDs under which workers received each timer's token, with the cluster and the time.
    pub(crate) fired: BTreeMap<usize, Vec<(Id, usize, Duration)>>,
    /// How often each token is in the streams of the last primary.
    pub(crate) stored: BTreeMap<usize, usize>,
}

impl History {
    /// Whether something that `side` did at `time` may have been discarded, or left behind by the forced promotion.
    pub(crate) fn may_be_lost(&self, side: usize, time: Duration) -> bool {
        self.takeover.is_some_and(|one| side == one.lost_side && (one.moment..one.rejoined).contains(&time))
            || self.losses.iter().any(|loss| side == loss.side && loss.during.contains(&time))
    }

    /// Whether a rollback may have undone what `side` did at `time`. That cluster then issues the same IDs again.
    pub(crate) fn may_be_rolled_back(&self, side: usize, time: Duration) -> bool {
        self.losses.iter().any(|loss| loss.is_rollback && side == loss.side && loss.during.contains(&time))
    }

    /// Whether a key that `side` wrote at the start of `span` may have been lost by its end, or its time may have jumped.
    pub(crate) fn is_broken_during(&self, side: usize, span: &Range<Duration>) -> bool {
        let overlaps = |from, until| from <= span.end && span.start <= until;
        let is_taken_over = |one: Takeover| {
            overlaps(one.asked, if side == one.lost_side { one.rejoined } else { one.promoted })
        };
        self.takeover.is_some_and(is_taken_over)
            || self.losses.iter().any(|loss| overlaps(loss.during.start, loss.during.end))
    }
}

#[cfg(test)]
impl History {
    /// One acknowledged write to side 0 at each of the seconds, all of them stored.
    pub(crate) fn of(seconds: &[u64]) -> History {
        let write = |at: &u64| {
            let (at, id) = (Duration::from_secs(*at), Id { ms: *at, seq: 0 });
            Write { side: 0, began: at, ended: at, outcome: Outcome::Acknowledged(Some(id)) }
        };
        let stored = (0..seconds.len()).map(|token| (token, 1)).collect();
        History { writes: seconds.iter().map(write).collect(), stored, ..History::default() }
    }

    /// Side 0 was replaced at second 20 with the data of second 10, and rejoined at second 30.
    pub(crate) fn with_takeover(self) -> History {
        let [moment, asked, rejoined] = [10, 20, 30].map(Duration::from_secs);
        History {
            takeover: Some(Takeover { lost_side: 0, asked, promoted: asked, moment, rejoined }),
            ..self
        }
    }
}
