//! Limits the rate at which one address can guess a password or a cluster secret.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv6Addr};

use parking_lot::Mutex;
use ring::digest::{Context, SHA256};
use weir_env::time::{Duration, Instant};

/// The failures that an address may have at once.
const BURST: u32 = 50;
/// After those, it gets one attempt in this time.
const INTERVAL: Duration = Duration::from_millis(100);
/// The longest that an attempt waits for its turn.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// Beyond this many addresses, the one with the fewest recent failures is forgotten.
const ADDRESSES_MAX: usize = 4096;
/// The wrong credentials that are remembered per address.
const REPEATS_MAX: usize = 8;

/// The attempt was not checked, because its address has failed too often.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "too many failed authentication attempts from this address: check the credentials, and retry in a few seconds"
)]
pub struct Throttled;

/// Recent failures by address.
#[derive(Default)]
pub struct Throttle(Mutex<Addresses>);

type Addresses = BTreeMap<IpAddr, Failures>;

struct Failures {
    /// When they no longer count. Each failure adds [`INTERVAL`].
    until: Instant,
    /// Hashes of the latest wrong credentials.
    wrong: VecDeque<Vec<u8>>,
}

impl Failures {
    fn wait(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now() + INTERVAL * (BURST - 1))
    }

    fn add(&mut self) {
        self.until = self.until.max(Instant::now()) + INTERVAL;
    }
}

impl Throttle {
    /// Runs `check` on a login, and counts `None` as a failure.
    ///
    /// Repeating the same wrong credentials is no new guess and does not count, so an application with an outdated
    /// password cannot lock out others behind its address.
    ///
    /// # Errors
    /// The address is over its limit. `check` was not called.
    pub fn attempt<T>(
        &self,
        from: IpAddr,
        user: &[u8],
        password: &[u8],
        check: impl FnOnce() -> Option<T>,
    ) -> Result<Option<T>, Throttled> {
        if self.0.lock().get(&source(from)).is_some_and(|failures| !failures.wait().is_zero()) {
            return Err(Throttled);
        }
        let outcome = check();
        if outcome.is_none() {
            let mut hash = Context::new(&SHA256);
            for part in [&user.len().to_le_bytes()[..], user, password] {
                hash.update(part);
            }
            let (hash, mut addresses) = (hash.finish().as_ref().to_vec(), self.0.lock());
            let failures = failures_of(&mut addresses, from);
            if !failures.wrong.contains(&hash) {
                failures.add();
                failures.wrong.push_front(hash);
                failures.wrong.truncate(REPEATS_MAX);
            }
        }
        Ok(outcome)
    }

    /// Waits for the turn of a handshake, which counts as a failure until [`Throttle::succeeded`]. A handshake does
    /// not reveal a repeated guess, so callers behind one address queue up instead of being refused.
    pub(crate) async fn wait_turn(&self, from: IpAddr) -> Result<(), Throttled> {
        let wait = {
            let mut addresses = self.0.lock();
            let failures = failures_of(&mut addresses, from);
            let wait = Some(failures.wait()).filter(|wait| *wait <= WAIT_MAX).ok_or(Throttled)?;
            failures.add();
            wait
        };
        if !wait.is_zero() {
            weir_env::time::sleep(wait).await;
        }
        Ok(())
    }

    pub(crate) fn succeeded(&self, from: IpAddr) {
        if let Some(failures) = self.0.lock().get_mut(&source(from)) {
            failures.until = failures.until.checked_sub(INTERVAL).unwrap_or(failures.until);
        }
    }
}

fn failures_of(addresses: &mut Addresses, from: IpAddr) -> &mut Failures {
    let source = source(from);
    if addresses.len() >= ADDRESSES_MAX
        && !addresses.contains_key(&source)
        && let Some((&quietest, _)) = addresses.iter().min_by_key(|(_, failures)| failures.until)
    {
        addresses.remove(&quietest);
    }
    addresses.entry(source).or_insert_with(|| Failures { until: Instant::now(), wrong: VecDeque::new() })
}

/// One IPv6 host can use all addresses of its /64.
fn source(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() & (u128::MAX << 64)).into(),
        v4 @ IpAddr::V4(_) => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log_in(throttle: &Throttle, from: &str, password: u32) -> Result<Option<()>, Throttled> {
        throttle.attempt(from.parse().unwrap(), b"user", &password.to_le_bytes(), || {
            (password == 0).then_some(())
        })
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_gets_a_burst_of_guesses_and_then_ten_per_second() {
        let throttle = Throttle::default();
        let checked =
            |from: u32| (from..from + 99).filter(|n| log_in(&throttle, "fd00::1", *n).is_ok()).count();
        assert_eq!(checked(1), 50);
        assert_eq!(
            log_in(&throttle, "fd00::2", 0),
            Err(Throttled),
            "a right guess must look like a wrong one"
        );
        assert_eq!(log_in(&throttle, "fd00:1::1", 0), Ok(Some(())));
        weir_env::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(checked(100), 10);
    }

    #[tokio::test(start_paused = true)]
    async fn successes_and_an_outdated_password_lock_nobody_out() {
        let throttle = Throttle::default();
        for _ in 0..1000 {
            assert_eq!(log_in(&throttle, "127.0.0.1", 7), Ok(None));
            assert_eq!(log_in(&throttle, "127.0.0.1", 0), Ok(Some(())));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn many_addresses_neither_grow_the_table_nor_free_a_guesser() {
        let throttle = Throttle::default();
        (1..=BURST).for_each(|n| assert_eq!(log_in(&throttle, "127.0.0.1", n), Ok(None)));
        (0..4200).for_each(|n| assert_eq!(log_in(&throttle, &format!("fd00:{n}::1"), 1), Ok(None)));
        assert_eq!(throttle.0.lock().len(), ADDRESSES_MAX);
        assert_eq!(log_in(&throttle, "127.0.0.1", 0), Err(Throttled));
    }

    #[tokio::test(start_paused = true)]
    async fn only_failed_handshakes_delay_later_ones() {
        let (throttle, from, began) = (Throttle::default(), IpAddr::from([127, 0, 0, 1]), Instant::now());
        for attempt in 0..200 {
            throttle.wait_turn(from).await.unwrap();
            if attempt < 100 {
                throttle.succeeded(from);
            }
        }
        assert_eq!(began.elapsed().as_secs(), 5);
    }
}
