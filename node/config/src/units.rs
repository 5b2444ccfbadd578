//! Sizes, counts and durations with units.

use std::time::Duration;
use weir_types::units::{parse_duration_in, parse_size};

/// Parses a size as settings do, such as `64mb`.
pub fn parse_bytes(text: &str) -> Option<u64> {
    Unit::Bytes.parse(text)?.try_into().ok()
}

/// What a numeric setting measures. A number without a suffix is in this unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    Bytes,
    Count,
    Seconds,
    Millis,
    Micros,
}

impl Unit {
    /// The unit of a numeric setting. Weir's own keys name their unit; those taken from Redis are listed.
    pub(crate) fn of(key: &str) -> Unit {
        let has = |word| key.split('-').any(|part| part == word);
        match key {
            "timeout" | "tcp-keepalive" | "stream-idmp-duration" => Unit::Seconds,
            "latency-monitor-threshold" | "busy-reply-threshold" => Unit::Millis,
            "slowlog-log-slower-than" => Unit::Micros,
            "maxmemory" | "proto-max-bulk-len" | "replica-move-rate" => Unit::Bytes,
            _ if has("ms") => Unit::Millis,
            _ if has("bytes") || has("buffer") => Unit::Bytes,
            _ => Unit::Count,
        }
    }

    /// Parses `text` to a whole number of this unit. Settings ignore case, so `M` means minutes in a duration.
    pub(crate) fn parse(self, text: &str) -> Option<i64> {
        let text = text.trim().to_ascii_lowercase().replace('_', "");
        let suffix = &text[text.trim_end_matches(char::is_alphabetic).len()..];
        match (self, suffix) {
            (_, "") | (Unit::Bytes, _) | (Unit::Count, "k" | "m" | "g") => signed_size(&text),
            (Unit::Count, _) => None,
            (Unit::Seconds, _) => duration(&text, Duration::from_secs(1)),
            (Unit::Millis, _) => duration(&text, Duration::from_millis(1)),
            (Unit::Micros, _) => duration(&text, Duration::from_micros(1)),
        }
    }

    /// The accepted forms, for error messages.
    pub(crate) fn expected(self) -> &'static str {
        match self {
            Unit::Bytes => "a size such as 4096, 64mb or 1.5GiB",
            Unit::Count => "a whole number",
            Unit::Seconds => "whole seconds, such as 30, 30s or 5m",
            Unit::Millis => "whole milliseconds, such as 250, 250ms or 5s",
            Unit::Micros => "whole microseconds, such as 500, 500us or 10ms",
        }
    }
}

fn signed_size(text: &str) -> Option<i64> {
    let size = |text| i64::try_from(parse_size(text).ok()?).ok();
    match text.strip_prefix('-') {
        Some(rest) if rest.starts_with(['+', '-', ' ']) => None,
        Some(rest) => text.parse().ok().or_else(|| Some(-size(rest)?)),
        None => size(text),
    }
}

fn duration(text: &str, unit: Duration) -> Option<i64> {
    // With a sign, `+5m` is five million of the setting's unit, as it was in version 0.1.0.
    parse_duration_in(text, unit).ok().filter(|_| !text.starts_with('+'))?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::Unit::*;

    #[test]
    fn released_spellings_keep_their_meaning() {
        for (unit, text, expected) in [
            (Seconds, "30M", Some(1800)),
            (Seconds, "1H 30Min", Some(5400)),
            (Seconds, "1month", Some(2_630_016)),
            (Seconds, "300.0", Some(300)),
            (Seconds, "500ms", None),
            (Millis, "1_500 milliseconds", Some(1500)),
            (Millis, "1.5S", Some(1500)),
            (Millis, "1e+06", Some(1_000_000)),
            (Micros, "5 microseconds", Some(5)),
            (Micros, "-1", Some(-1)),
            (Micros, "-1.0", Some(-1)),
            (Micros, "--1", None),
            (Count, "1.5K", Some(1500)),
            (Count, "10.000", None),
            (Count, "1kb", None),
            (Bytes, "+64 MB", Some(64 << 20)),
            (Bytes, ".5Gi", Some(1 << 29)),
            (Bytes, "1t", Some(1_000_000_000_000)),
        ] {
            assert_eq!(unit.parse(text), expected, "{text}");
        }
    }
}
