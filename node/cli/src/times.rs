//! Points in time: the parser that `--at`, `--from` and `--to` share, and the dates of IDs.

use crate::terminal::rough_duration;
use std::time::Duration;
use weir_backup::time;
use weir_env::Env;
use weir_types::EntryId;

/// Why an argument is neither a time nor an entry ID.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TimeError {
    #[error(
        "expected an entry ID such as 1772357400000-0, Unix milliseconds, Unix seconds such as \
         @1772357400, or an RFC 3339 time with a zone such as 2026-03-01T09:30:00Z"
    )]
    Syntax,
    #[error(
        "this looks like Unix seconds, but a bare number counts milliseconds: write @{seconds} or {seconds}000 \
         for {}, or {seconds}-0 for the entry ID",
        time::format(.seconds * 1000)
    )]
    BareSeconds { seconds: u64 },
}

/// An entry ID, or the first ID of a time.
pub(crate) fn first_id(text: &str) -> Result<EntryId, TimeError> {
    parse(text, 0)
}

/// An entry ID, or the last ID of a time's millisecond.
pub(crate) fn last_id(text: &str) -> Result<EntryId, TimeError> {
    parse(text, u64::MAX)
}

/// A time, or that of an entry ID, in Unix milliseconds.
pub(crate) fn unix_ms(text: &str) -> Result<u64, TimeError> {
    parse(text, 0).map(|id| id.ms)
}

fn parse(text: &str, missing_sequence: u64) -> Result<EntryId, TimeError> {
    let text = text.trim();
    // Ten digits are a recent time in seconds, but a time in 1970 in milliseconds.
    if let Ok(seconds @ 1_000_000_000..10_000_000_000) = text.parse::<u64>()
        && !text.starts_with('0')
    {
        return Err(TimeError::BareSeconds { seconds });
    }
    if let Ok(id) = EntryId::parse(text.as_bytes(), missing_sequence) {
        return Ok(id);
    }
    let ms = match text.strip_prefix('@') {
        // A longer number is most likely in milliseconds.
        Some(seconds) => seconds.parse::<u64>().ok().filter(|s| *s < 10_000_000_000).map(|s| s * 1000),
        None => time::parse(text).ok(),
    };
    ms.map(|ms| EntryId::new(ms, missing_sequence)).ok_or(TimeError::Syntax)
}

/// A bound of a range as it was understood: its date, and the ID.
pub(crate) fn describe(id: EntryId) -> String {
    let date = date(id.ms);
    match id.seq {
        u64::MAX => format!("{date} (ID {}-*)", id.ms),
        _ => format!("{date} (ID {id})"),
    }
}

pub(crate) fn date(unix_ms: u64) -> String {
    if unix_ms > time::TIME_MS_MAX { "beyond the year 9999".to_owned() } else { time::format(unix_ms) }
}

/// The time until `unix_ms` by this machine's clock, such as `in 25 s`.
pub(crate) fn from_now(unix_ms: u64) -> String {
    match unix_ms.saturating_sub(Env::system().clock.wall_ms()).div_ceil(1000) {
        0 => "now".to_owned(),
        seconds => format!("in {}", rough_duration(Duration::from_secs(seconds))),
    }
}

/// The time since `unix_ms` by this machine's clock, such as `3 min`.
pub(crate) fn since(unix_ms: u64) -> String {
    rough_duration(Duration::from_millis(Env::system().clock.wall_ms().saturating_sub(unix_ms)))
}

/// The date in an ID. `None` outside the years 2001 to 2286, where a producer has probably chosen the ID.
pub(crate) fn of_id(id: &str) -> Option<String> {
    id.split('-')
        .next()?
        .parse()
        .ok()
        .filter(|ms| (1_000_000_000_000..10_000_000_000_000).contains(ms))
        .map(date)
}

/// An ID, followed by its date if it has one.
pub(crate) fn with_time(id: &str) -> String {
    of_id(id).map_or_else(|| id.to_owned(), |date| format!("{id} ({date})"))
}
