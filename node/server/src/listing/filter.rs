//! Matches keys against MATCH and the user's key patterns, within a budget.

use super::error::Error;
use super::messages::Request;
use weir_admin::Name;
use weir_env::time::{Duration, Instant};
use weir_stream::glob;

/// A match that takes at most this many steps is not timed.
const FREE_STEPS_MAX: usize = 2048;
/// A match cannot be interrupted, so one that could take more steps is not started.
const STEPS_MAX: usize = 1 << 30;
/// The total time for the timed matches of one walk.
const TIME_MAX: Duration = Duration::from_secs(2);

struct Pattern<'a> {
    text: &'a [u8],
    /// The matcher compares this much again at each byte of the key.
    after_star: Option<usize>,
}

impl Pattern<'_> {
    fn new(name: &Name) -> Pattern<'_> {
        let star = name.0.iter().position(|byte| *byte == b'*');
        Pattern { text: &name.0, after_star: star.map(|at| name.0.len() - at) }
    }

    /// Whether `key` matches. `spent` is the total time of the timed matches so far.
    fn matches(&self, key: &[u8], spent: &mut Duration) -> Result<bool, Error> {
        let steps = self.after_star.map_or(0, |bytes| bytes.saturating_mul(key.len()));
        if steps <= FREE_STEPS_MAX {
            return Ok(glob::fits_key(self.text, key));
        }
        if steps > STEPS_MAX || *spent > TIME_MAX {
            return Err(Error::PatternTooExpensive);
        }
        let began = Instant::now();
        let matches = glob::fits_key(self.text, key);
        *spent += began.elapsed();
        Ok(matches)
    }
}

pub(super) struct Filter<'a> {
    /// A key must match one pattern of each list.
    lists: Vec<Vec<Pattern<'a>>>,
    /// Whether the first list is the user's.
    is_restricted: bool,
    spent: Duration,
}

impl<'a> Filter<'a> {
    pub(super) fn new(request: &'a Request) -> Filter<'a> {
        // Permissions come first, so that MATCH reveals nothing about other keys.
        let lists = [request.readable.as_deref(), request.query.pattern.as_ref().map(std::slice::from_ref)];
        let lists = lists.into_iter().flatten().map(|list| list.iter().map(Pattern::new).collect());
        Filter { lists: lists.collect(), is_restricted: request.readable.is_some(), spent: Duration::ZERO }
    }

    /// Whether the user may read the key. MATCH is ignored.
    pub(super) fn may_read(&mut self, key: &[u8]) -> bool {
        !self.is_restricted
            || self.lists[0].iter().any(|pattern| matches!(pattern.matches(key, &mut self.spent), Ok(true)))
    }

    /// Whether the user may read the key, and the key matches MATCH.
    pub(super) fn accepts(&mut self, key: &[u8]) -> Result<bool, Error> {
        for list in &self.lists {
            let mut results = list.iter().map(|pattern| pattern.matches(key, &mut self.spent));
            if !results.find(|result| !matches!(result, Ok(false))).unwrap_or(Ok(false))? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
