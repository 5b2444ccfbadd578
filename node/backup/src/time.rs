//! Unix milliseconds as text.

use std::time::{Duration, UNIX_EPOCH};

/// The end of the year 9999, after which RFC 3339 has no notation.
pub const TIME_MS_MAX: u64 = 253_402_300_799_999;

/// Formats a time as RFC 3339 in UTC, with milliseconds.
pub fn format(ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(ms.min(TIME_MS_MAX))).to_string()
}

/// Parses an RFC 3339 time, which must have `Z` or an offset.
///
/// # Errors
/// A message with an example.
pub fn parse(text: &str) -> Result<u64, String> {
    let parsed = || {
        let text = text.to_ascii_uppercase().replacen(' ', "T", 1);
        let (local, offset_ms) = match text.strip_suffix('Z') {
            Some(local) => (local, 0),
            None => {
                let (local, offset) = text.split_at_checked(text.len().checked_sub("+00:00".len())?)?;
                (local, parse_offset_ms(offset)?)
            }
        };
        let time = humantime::parse_rfc3339(&format!("{local}Z")).ok()?.duration_since(UNIX_EPOCH).ok()?;
        u64::try_from(time.as_millis()).ok()?.checked_add_signed(-offset_ms)
    };
    parsed().ok_or_else(|| {
        "expected an RFC 3339 time with a zone, such as 2026-03-01T09:30:00Z or 2026-03-01T10:30:00.250+01:00"
            .to_owned()
    })
}

fn parse_offset_ms(offset: &str) -> Option<i64> {
    let (sign, rest) = offset.split_at_checked(1)?;
    let (hours, minutes) = rest.split_once(':')?;
    let (hours, minutes) = (hours.parse::<u8>().ok()?, minutes.parse::<u8>().ok()?);
    let ms = (hours < 24 && minutes < 60).then(|| (i64::from(hours) * 60 + i64::from(minutes)) * 60_000)?;
    match sign {
        "+" => Some(ms),
        "-" => Some(-ms),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_are_applied_and_a_time_without_a_zone_is_refused() {
        for text in
            ["1970-01-02T00:00:00.25Z", "1970-01-02t01:30:00.250+01:30", "1970-01-01 19:00:00.250-05:00"]
        {
            assert_eq!(parse(text), Ok(86_400_250), "{text}");
        }
        for text in ["", "now", "2026-03-01T09:30:00", "2026-03-01", "2026-13-01T09:30:00Z", "ééééééé"]
        {
            assert!(parse(text).is_err(), "{text}");
        }
        assert_eq!(format(86_400_250), "1970-01-02T00:00:00.250Z");
        assert_eq!(format(u64::MAX), "9999-12-31T23:59:59.999Z");
    }
}
