//! Logs failed handshakes. A misconfigured peer reconnects many times a second, so its repetitions are only counted.

use std::net::{IpAddr, SocketAddr};

use parking_lot::Mutex;
use weir_env::time::{Duration, Instant};

use crate::{Error, Reason};

const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The most lines per interval.
const ROWS_MAX: usize = 100;

/// The failures of one server, with one row per address and reason.
#[derive(Default)]
pub(crate) struct Rejections(Mutex<Vec<Logged>>);

struct Logged {
    from: Option<IpAddr>,
    reason: Reason,
    at: Instant,
    /// The failures since then.
    omitted: u64,
}

impl Rejections {
    pub(crate) fn log(&self, from: Option<&SocketAddr>, error: &Error) {
        if let Some(omitted) = self.admit(from.map(SocketAddr::ip), error.reason) {
            let from = from.map_or_else(|| "?".to_owned(), SocketAddr::to_string);
            tracing::info!(from, %error, omitted, "rejected a TLS connection");
        }
    }

    /// If a line is due, returns the number of such failures since the previous line.
    fn admit(&self, from: Option<IpAddr>, reason: Reason) -> Option<u64> {
        let mut rows = self.0.lock();
        if let Some(row) = rows.iter_mut().find(|row| row.from == from && row.reason == reason) {
            if row.at.elapsed() < LOG_INTERVAL {
                row.omitted += 1;
                return None;
            }
            row.at = Instant::now();
            return Some(std::mem::take(&mut row.omitted));
        }
        if rows.len() == ROWS_MAX {
            rows.retain(|row| row.at.elapsed() < LOG_INTERVAL);
        }
        if rows.len() == ROWS_MAX {
            return None;
        }
        rows.push(Logged { from, reason, at: Instant::now(), omitted: 0 });
        Some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_repeated_failure_is_counted_and_hides_no_other_address_or_reason() {
        let rejections = Rejections::default();
        let admit = |host: u8, reason| rejections.admit(Some([127, 0, 0, host].into()), reason);
        assert_eq!([admit(1, Reason::NotTls), admit(1, Reason::NotTls)], [Some(0), None]);
        assert_eq!([admit(2, Reason::NotTls), admit(1, Reason::Broken)], [Some(0), Some(0)]);
        assert_eq!((3..=255).filter_map(|host| admit(host, Reason::NotTls)).count(), ROWS_MAX - 3);

        tokio::time::advance(LOG_INTERVAL).await;
        assert_eq!([admit(1, Reason::NotTls), admit(255, Reason::NotTls)], [Some(1), Some(0)]);
    }
}
