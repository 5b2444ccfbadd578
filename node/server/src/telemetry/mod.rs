//! The node's metrics and diagnostics: the slow log, latency spikes, MONITOR, rates, and the baseline of CONFIG
//! RESETSTAT.

pub mod baseline;
pub mod latency;
pub mod metrics;
pub mod monitor;
pub mod rates;
pub mod saves;
pub(crate) mod scanner;
pub(crate) mod selection;
pub(crate) mod settlements;
pub mod slowlog;
pub(crate) mod traffic;

use bytes::Bytes;
use weir_command::table::Row;

/// The diagnostic state of one node.
#[derive(Debug, Default)]
pub struct Observe {
    /// The entries of SLOWLOG.
    pub slow: slowlog::SlowLog,
    /// The events of LATENCY.
    pub latency: latency::Events,
    /// The clients that have sent MONITOR.
    pub monitors: monitor::Monitors,
    /// The current rates of commands and network traffic.
    pub rates: rates::Rates,
    /// The counter values at the last CONFIG RESETSTAT.
    pub baseline: baseline::Baseline,
    /// The state of SAVE and LASTSAVE.
    pub saves: saves::Saves,
    /// The Unix time of the newest backup that was reported to this process.
    pub(crate) backup_time_ms: weir_metrics::Gauge,
    /// Finds the streams that `/metrics` lists.
    pub(crate) scanner: scanner::Scanner,
}

const REDACTED: Bytes = Bytes::from_static(b"(redacted)");

/// Returns a command's arguments with the passwords redacted, so that they can be shown to other clients.
pub fn without_secrets(row: &Row, args: &[Bytes]) -> Vec<Bytes> {
    let mut shown = args.to_vec();
    match row.name {
        "auth" => shown[1..].fill(REDACTED),
        "acl|setuser" => shown[2..].fill(REDACTED),
        "hello" => {
            let mut at = 2;
            while at < shown.len() {
                let is_login = args[at].eq_ignore_ascii_case(b"AUTH");
                let end = (at + 3).min(shown.len());
                if is_login {
                    shown[at + 1..end].fill(REDACTED);
                }
                at = if is_login { end } else { at + 1 };
            }
        }
        "config|set" => {
            for pair in shown[2..].chunks_mut(2) {
                if pair[0].eq_ignore_ascii_case(b"requirepass") && pair.len() == 2 {
                    pair[1] = REDACTED;
                }
            }
        }
        "weir|backup" | "weir|standby" => shown.iter_mut().skip(3).for_each(|url| *url = REDACTED),
        "migrate" => shown[1..].fill(REDACTED),
        _ => {}
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_command::table;

    #[test]
    fn passwords_are_not_shown() {
        for (line, wanted) in [
            ("AUTH secret", "AUTH (redacted)"),
            ("WEIR BACKUP START s3://u:secret@b", "WEIR BACKUP START (redacted)"),
            ("AUTH u secret", "AUTH (redacted) (redacted)"),
            ("HELLO 3 SETNAME n AUTH u secret", "HELLO 3 SETNAME n AUTH (redacted) (redacted)"),
            ("HELLO 3 AUTH u secret SETNAME n", "HELLO 3 AUTH (redacted) (redacted) SETNAME n"),
            ("ACL SETUSER u >secret", "ACL SETUSER (redacted) (redacted)"),
            ("CONFIG SET timeout 1 requirepass secret", "CONFIG SET timeout 1 requirepass (redacted)"),
            ("SET auth secret", "SET auth secret"),
        ] {
            let args: Vec<Bytes> = line.split(' ').map(|w| Bytes::copy_from_slice(w.as_bytes())).collect();
            let shown = without_secrets(table::resolve(&args).unwrap(), &args);
            let shown: Vec<_> = shown.iter().map(|arg| String::from_utf8_lossy(arg)).collect();
            assert_eq!(shown.join(" "), wanted);
        }
    }
}
