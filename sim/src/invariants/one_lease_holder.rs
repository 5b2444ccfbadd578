//! A lease has at most one holder: no client acquires it while another may still rely on it. It is acquired with SET NX
//! PX, renewed with SET IFEQ, and released with DELEX IFEQ.
//!
//! A holder relies on its lease from the reply until the TTL has passed, counted from before the request, minus the
//! amount by which cluster time may be ahead of the holder's clock. An acquisition by another client within that time
//! is a violation. Once another client has acquired a lease, its former holder cannot renew it.

use std::collections::BTreeSet;

use weir_checker::check::Violation;

pub(crate) const NAME: &str = "one_lease_holder";

/// How far replicated time may get ahead during a lease: clocks that differ, ...
const OFF_MAX: u64 = 1_500_000;
/// ... and this share of the time that passes.
const SLEW_SHARE: u64 = 8;

/// A call about a lease. Times are microseconds.
#[derive(Debug, Clone)]
pub(crate) struct Lease {
    pub(crate) key: usize,
    /// Identifies the holder. A client that acquires a lease again counts as a new holder.
    pub(crate) holder: u64,
    pub(crate) started: u64,
    pub(crate) ended: u64,
    pub(crate) what: What,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum What {
    /// SET NX PX replied OK.
    Taken { lasts: u64 },
    /// SET IFEQ PX replied OK.
    Kept { lasts: u64 },
    /// DELEX IFEQ was sent, or it is not known whether it was kept. The holder counts on nothing more.
    GivenBack,
}

pub(crate) fn check(calls: &[Lease], names: &[String]) -> Vec<Violation> {
    let mut found = Vec::new();
    for call in calls {
        let (What::Taken { lasts } | What::Kept { lasts }) = call.what else { continue };
        if let Some(renewal) = stale_renewal(calls, call) {
            let text = format!(
                "{}: {} renewed a lease that {} had taken",
                names[call.key], renewal.holder, call.holder
            );
            found.push(Violation { invariant: NAME, at: renewal.started, text });
        }
        // Whatever the holder does next takes the place of this, also if it leaves less time.
        let next = calls.iter().filter(|other| {
            other.key == call.key && other.holder == call.holder && other.started > call.started
        });
        let own_end = (call.started + lasts - lasts / SLEW_SHARE).saturating_sub(OFF_MAX);
        let end = next.map(|next| next.started).fold(own_end, u64::min);
        let taken = calls.iter().find(|other| {
            other.key == call.key
                && other.holder != call.holder
                && matches!(other.what, What::Taken { .. })
                && other.started > call.ended
                && other.ended < end
        });
        if let Some(other) = taken {
            let text = format!(
                "{}: {} acquired a lease that {} held until {:.3} s",
                names[call.key],
                other.holder,
                call.holder,
                end as f64 / 1e6
            );
            found.push(Violation { invariant: NAME, at: other.started, text });
        }
    }
    found
}

/// If `taken` took a lease: a later renewal by a client that held it before.
fn stale_renewal<'a>(calls: &'a [Lease], taken: &Lease) -> Option<&'a Lease> {
    let What::Taken { .. } = taken.what else { return None };
    let of_key = || calls.iter().filter(|call| call.key == taken.key);
    let earlier: BTreeSet<u64> =
        of_key().filter(|call| call.ended < taken.started).map(|call| call.holder).collect();
    of_key().find(|call| {
        matches!(call.what, What::Kept { .. }) && call.started > taken.ended && earlier.contains(&call.holder)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    fn call(at: u64, holder: u64, what: What) -> Lease {
        Lease { key: 0, holder, started: at, ended: at + 9, what }
    }

    #[test]
    fn a_renewal_by_a_former_holder_is_seen() {
        let call = |holder, started, what| Lease { key: 0, holder, started, ended: started + 1, what };
        let violations = |renewer| {
            let taken = What::Taken { lasts: 5 };
            let calls = [call(1, 0, taken), call(2, 10, taken), call(renewer, 20, What::Kept { lasts: 5 })];
            check(&calls, &["lock".to_owned()]).len()
        };
        assert_eq!((violations(1), violations(2)), (1, 0));
    }

    #[test]
    fn a_lease_that_two_have_at_once_is_seen() {
        let violations = |calls: &[Lease]| check(calls, &["lock".to_owned()]).len();
        let lasts = 8 * SECOND;
        let first = call(0, 1, What::Taken { lasts });
        let second = |at| call(at, 2, What::Taken { lasts });
        assert_eq!(violations(&[first.clone(), second(7 * SECOND)]), 0);
        assert_eq!(violations(&[first.clone(), second(3 * SECOND)]), 1);
        let back = call(2 * SECOND, 1, What::GivenBack);
        assert_eq!(violations(&[first.clone(), back, second(3 * SECOND)]), 0);
        let kept = call(5 * SECOND, 1, What::Kept { lasts });
        assert_eq!(violations(&[first.clone(), kept, second(9 * SECOND)]), 1);
        let shortened = call(SECOND, 1, What::Kept { lasts: 2 * SECOND });
        assert_eq!(violations(&[first, shortened, second(4 * SECOND)]), 0);
    }
}
