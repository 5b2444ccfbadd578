//! Sizes, counts and durations with units.

use std::time::Duration;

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
            "maxmemory" | "proto-max-bulk-len" => Unit::Bytes,
            _ if has("ms") => Unit::Millis,
            _ if has("bytes") || has("buffer") => Unit::Bytes,
            _ => Unit::Count,
        }
    }

    /// Parses `text` to a whole number of this unit.
    pub(crate) fn parse(self, text: &str) -> Option<i64> {
        let text = text.trim().to_ascii_lowercase().replace('_', "");
        let number = text.trim_end_matches(char::is_alphabetic);
        let (number, suffix) = (number.trim_end(), &text[number.len()..]);
        match (self, suffix) {
            (_, "") | (Unit::Bytes, "b" | "byte" | "bytes") => whole_number(number),
            (Unit::Bytes, _) | (Unit::Count, "k" | "m" | "g") => scale(number, multiplier(suffix)?),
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

/// `k` is 1000 and `kb` is 1024, as in Redis. `Ki` (Kubernetes) and `KiB` are 1024 too.
fn multiplier(suffix: &str) -> Option<i64> {
    let (prefix, rest) = suffix.split_at_checked(1)?;
    let power = "kmgt".find(prefix)? as u32 + 1;
    match rest {
        "" => Some(1000_i64.pow(power)),
        "b" | "i" | "ib" => Some(1024_i64.pow(power)),
        _ => None,
    }
}

/// Also accepts `300.0` and `1e+06`, which is how Helm prints numbers. `10.000` is ambiguous and is refused.
fn whole_number(number: &str) -> Option<i64> {
    let whole = number.parse::<f64>().ok()?.fract() == 0.0 && !number.ends_with(".000");
    scale(number, 1).filter(|_| whole)
}

fn scale(number: &str, multiplier: i64) -> Option<i64> {
    if let Ok(whole) = number.parse::<i64>() {
        return whole.checked_mul(multiplier);
    }
    let value = number.parse::<f64>().ok()? * multiplier as f64;
    // Zero often means "no limit", so nothing is rounded to it.
    (value == 0.0 || (1.0..i64::MAX as f64).contains(&value.abs())).then_some(value.round() as i64)
}

fn duration(text: &str, unit: Duration) -> Option<i64> {
    let text = text.replace("milliseconds", "ms").replace("microseconds", "us");
    let nanos = humantime::parse_duration(&text).ok()?.as_nanos();
    i64::try_from(nanos / unit.as_nanos()).ok().filter(|_| nanos.is_multiple_of(unit.as_nanos()))
}
