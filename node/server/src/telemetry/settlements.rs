//! Counts the results of XSETTLE in the replies to this node's clients.

use weir_metrics::Counter;
use weir_resp::ErrorKind;
use weir_stream::Reply;

const RESULTS: [&str; 4] = ["ok", "repeat", "stale", "early"];
const REFUSALS: [(&str, ErrorKind); 2] = [("stale", ErrorKind::Stale), ("settled", ErrorKind::Settled)];

#[derive(Debug, Default)]
pub(crate) struct Settlements {
    results: [Counter; RESULTS.len()],
    refusals: [Counter; REFUSALS.len()],
}

impl Settlements {
    /// Counts the reply to a command, by its lower-case name. A script's own calls have no reply here.
    pub(crate) fn count_reply(&self, command: &str, reply: &Reply) {
        match (reply, command) {
            (Reply::Array(_), "xsettle") => self.count_results(reply),
            (Reply::Array(replies), "exec") => replies.iter().for_each(|reply| self.count_results(reply)),
            _ => {}
        }
    }

    /// Counts an error reply if it is that of a guard.
    pub(crate) fn count_error(&self, text: &str) {
        let kind = ErrorKind::of(text);
        if let Some(at) = REFUSALS.iter().position(|(_, refusal)| *refusal == kind) {
            self.refusals[at].inc();
        }
    }

    /// The number of receipts with each result.
    pub(crate) fn results(&self) -> impl Iterator<Item = (&'static str, u64)> {
        RESULTS.into_iter().zip(self.results.iter().map(Counter::get))
    }

    /// The number of requests that a guard has refused, for each reason.
    pub(crate) fn refusals(&self) -> impl Iterator<Item = (&'static str, u64)> {
        REFUSALS.into_iter().map(|(name, _)| name).zip(self.refusals.iter().map(Counter::get))
    }

    /// Only XSETTLE replies with an array of these simple strings.
    fn count_results(&self, reply: &Reply) {
        let Reply::Array(words) = reply else { return };
        let index = |word: &Reply| match word {
            Reply::Simple(word) => RESULTS.iter().position(|result| result == word),
            _ => None,
        };
        words.iter().map_while(index).for_each(|at| self.results[at].inc());
    }
}
