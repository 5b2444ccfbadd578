//! The parsers for durations and sizes in flags, settings and Weir's own commands.

use core::fmt;
use core::time::Duration;

const SECOND_NS: u128 = 1_000_000_000;

/// The length of each unit in nanoseconds, and its names. A month is 30.44 days and a year 365.25.
const TIME_UNITS: [(u128, &[&str]); 10] = [
    (1, &["ns", "nsec", "nanos", "nanosecond", "nanoseconds"]),
    (1_000, &["us", "µs", "usec", "micros", "microsecond", "microseconds"]),
    (1_000_000, &["ms", "msec", "millis", "millisecond", "milliseconds"]),
    (SECOND_NS, &["s", "sec", "secs", "second", "seconds"]),
    (60 * SECOND_NS, &["m", "min", "mins", "minute", "minutes"]),
    (3_600 * SECOND_NS, &["h", "hr", "hrs", "hour", "hours"]),
    (86_400 * SECOND_NS, &["d", "day", "days"]),
    (604_800 * SECOND_NS, &["w", "wk", "wks", "week", "weeks"]),
    (2_630_016 * SECOND_NS, &["month", "months"]),
    (31_557_600 * SECOND_NS, &["y", "yr", "yrs", "year", "years"]),
];

/// The reason that a duration or a size was refused. The message includes the remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum UnitError {
    /// The text is not a duration.
    NotDuration,
    /// The text is not a size.
    NotSize,
    /// A number has no unit, and there is no default.
    MissingUnit,
    /// `M` could mean minutes or months.
    MinutesOrMonths,
    /// The duration is not a multiple of this resolution.
    TooPrecise(Duration),
    /// The value overflows.
    TooLarge,
}

impl fmt::Display for UnitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            UnitError::NotDuration => "expected a duration such as 250ms, 30s, 5min, 1h30m or 7d",
            UnitError::NotSize => "expected a size such as 4096 (bytes), 64mb or 1.5GiB",
            UnitError::MissingUnit => "the number needs a unit, such as s, min, h or d",
            UnitError::MinutesOrMonths => "`M` could mean minutes or months; write `min` or `months`",
            UnitError::TooPrecise(unit) => return write!(f, "expected a multiple of {unit:?}"),
            UnitError::TooLarge => "the value is too large",
        })
    }
}

impl core::error::Error for UnitError {}

/// Parses a duration such as `30s`, `1.5h` or `1h 30min`. Units ignore case, but `M` is refused.
///
/// A number alone is in the unit `bare`. If that is `None`, only `0` may omit the unit.
pub fn parse_duration(text: &str, bare: Option<Duration>) -> Result<Duration, UnitError> {
    let text = text.trim();
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    let nanos = if rest.contains(char::is_alphabetic) {
        let mut sum = 0_u128;
        while !rest.is_empty() {
            let (number, after) = split_where(rest, char::is_alphabetic);
            let (name, after) = split_where(after, |c| !c.is_alphabetic());
            sum = sum.saturating_add(nanoseconds(number, time_unit(name)?)?);
            rest = after.trim_start();
        }
        sum
    } else {
        match (nanoseconds(rest, bare.map_or(SECOND_NS, |unit| unit.as_nanos()))?, bare) {
            (1.., None) => return Err(UnitError::MissingUnit),
            (nanos, _) => nanos,
        }
    };
    let seconds = u64::try_from(nanos / SECOND_NS).map_err(|_| UnitError::TooLarge)?;
    Ok(Duration::new(seconds, (nanos % SECOND_NS) as u32))
}

/// Parses a duration to a whole number of `unit`, which is also the unit of a number alone.
pub fn parse_duration_in(text: &str, unit: Duration) -> Result<u64, UnitError> {
    let nanos = parse_duration(text, Some(unit))?.as_nanos();
    if nanos.checked_rem(unit.as_nanos()) != Some(0) {
        return Err(UnitError::TooPrecise(unit));
    }
    u64::try_from(nanos / unit.as_nanos()).map_err(|_| UnitError::TooLarge)
}

fn split_where(text: &str, found: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(found).unwrap_or(text.len()))
}

fn is_one_of(name: &str, names: &[&str]) -> bool {
    names.iter().any(|known| known.eq_ignore_ascii_case(name))
}

fn time_unit(name: &str) -> Result<u128, UnitError> {
    match name {
        "" => Err(UnitError::MissingUnit),
        "M" => Err(UnitError::MinutesOrMonths),
        _ => {
            let unit = TIME_UNITS.iter().find(|(_, names)| is_one_of(name, names));
            unit.map(|(nanos, _)| *nanos).ok_or(UnitError::NotDuration)
        }
    }
}

/// Multiplies a decimal number by `unit_ns` exactly. Spaces and `_` may group the digits.
fn nanoseconds(number: &str, unit_ns: u128) -> Result<u128, UnitError> {
    // The value of the digits, and ten to the power of their count.
    let digits = |text: &str| {
        let (mut value, mut scale) = (0_u128, 1_u128);
        for c in text.chars().filter(|c| *c != '_' && !c.is_whitespace()) {
            let digit = c.to_digit(10).ok_or(UnitError::NotDuration)?;
            scale = scale.checked_mul(10).ok_or(UnitError::TooLarge)?;
            value = value * 10 + u128::from(digit);
        }
        if scale == 1 {
            return Err(UnitError::NotDuration);
        }
        Ok((value.checked_mul(unit_ns).ok_or(UnitError::TooLarge)?, scale))
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let ((whole, _), (fraction, scale)) = (digits(whole)?, digits(fraction)?);
    if !fraction.is_multiple_of(scale) {
        return Err(UnitError::TooPrecise(Duration::from_nanos(1)));
    }
    Ok(whole.saturating_add(fraction / scale))
}

/// Parses a size such as `4096`, `64mb` or `1.5GiB` to at most `i64::MAX` bytes. Units ignore case.
///
/// `k` is 1000 and `kb` is 1024, as in Redis. `Ki` (Kubernetes) and `KiB` are 1024 too. `300.0` and
/// `1e+06` are accepted, because Helm prints numbers that way.
pub fn parse_size(text: &str) -> Result<u64, UnitError> {
    let text = text.trim();
    let (number, suffix) = text.split_at(text.trim_end_matches(char::is_alphabetic).len());
    let (number, unit) = (number.trim_end(), size_unit(suffix).ok_or(UnitError::NotSize)?);
    let bytes = match number.parse::<u64>() {
        Ok(whole) => whole.saturating_mul(unit),
        Err(_) => {
            let value = number.parse::<f64>().map_err(|_| UnitError::NotSize)? * unit as f64;
            let fraction = value % 1.0;
            // In `10.000`, the point may separate thousands.
            let partial_bytes = unit == 1 && (fraction > 0.0 || number.ends_with(".000"));
            // Zero often means "no limit", so nothing is rounded to it.
            if partial_bytes || !(value == 0.0 || value >= 1.0) {
                return Err(UnitError::NotSize);
            }
            value as u64 + u64::from(fraction >= 0.5)
        }
    };
    if i64::try_from(bytes).is_ok() { Ok(bytes) } else { Err(UnitError::TooLarge) }
}

fn size_unit(suffix: &str) -> Option<u64> {
    if is_one_of(suffix, &["", "b", "byte", "bytes"]) {
        return Some(1);
    }
    let (prefix, rest) = suffix.split_at_checked(1)?;
    let power = ["k", "m", "g", "t"].iter().position(|known| known.eq_ignore_ascii_case(prefix))? as u32 + 1;
    match rest {
        "" => Some(1000_u64.pow(power)),
        _ => is_one_of(rest, &["b", "i", "ib"]).then(|| 1024_u64.pow(power)),
    }
}

#[cfg(test)]
mod tests {
    use super::UnitError::*;
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn durations() {
        for (text, expected) in [
            ("250", Ok(250)),
            ("+250", Ok(250)),
            ("30s", Ok(30_000)),
            ("30S", Ok(30_000)),
            ("30MS", Ok(30)),
            ("30m", Ok(1_800_000)),
            (" 1h 30 min ", Ok(5_400_000)),
            ("1.05h", Ok(3_780_000)),
            ("1_000µs", Ok(1)),
            ("7d", Ok(604_800_000)),
            ("6months", Ok(15_780_096_000)),
            ("6M", Err(MinutesOrMonths)),
            ("1y 6 M 2d", Err(MinutesOrMonths)),
            ("1h30", Err(MissingUnit)),
            ("1.5", Err(TooPrecise(MS))),
            ("1us", Err(TooPrecise(MS))),
            ("18446744073709551616", Err(TooLarge)),
            ("99999999999999999999999999999999999999999y", Err(TooLarge)),
        ] {
            assert_eq!(parse_duration_in(text, MS), expected, "{text}");
        }
        for text in ["", "s", "-1", "-1s", "1.s", "1,5s", "1.2.3s", "1gb", "1e3", "1s s", "１s"] {
            assert_eq!(parse_duration_in(text, MS), Err(NotDuration), "{text}");
        }
        assert_eq!(parse_duration("30", None), Err(MissingUnit));
        assert_eq!(parse_duration("0", None), Ok(Duration::ZERO));
    }

    #[test]
    fn sizes() {
        for (text, expected) in [
            ("4096", Ok(4096)),
            ("12 bytes", Ok(12)),
            ("1k", Ok(1000)),
            ("1M", Ok(1_000_000)),
            ("1gb", Ok(1 << 30)),
            ("2Ti", Ok(2 << 40)),
            ("1.5 GiB", Ok(3 << 29)),
            ("0.7kb", Ok(717)),
            ("1e+06", Ok(1_000_000)),
            ("9223372036854775807", Ok(i64::MAX as u64)),
            ("9223372036854775808", Err(TooLarge)),
            ("1e999gb", Err(TooLarge)),
        ] {
            assert_eq!(parse_size(text), expected, "{text}");
        }
        for text in ["", "gb", "-1", "-1kb", "1.5", "10.000", "0.0001k", "1,5gb", "1s", "nan kb", "1é"] {
            assert_eq!(parse_size(text), Err(NotSize), "{text}");
        }
    }
}
