//! XGROUP POLICY and XINFO POLICY.

use super::*;
use core::ops::RangeInclusive;
use core::time::Duration;
use weir_stream::delivery::{
    BACKOFF_STEPS_MAX, DeliveryCommand, DeliveryQuery, FILTER_PATTERNS_MAX, Filter, LIMIT_MAX, PolicyOption,
    Rate,
};
use weir_stream::{Command, Query};
use weir_types::units::{UnitError, parse_duration_in, parse_size};

/// The maximum length of an argument that consists of a number and a unit.
const QUANTITY_BYTES_MAX: usize = 64;
/// 365 days.
const DURATION_MS_MAX: u64 = 365 * 86_400_000;
/// The maximum length of a field name, and of a pattern of FILTER.
const FIELD_BYTES_MAX: usize = 1024;
const OPTIONS: [&str; 18] = [
    "RESET",
    "ACKWAIT",
    "BACKOFF",
    "MAXDELIVER",
    "DEADLETTER",
    "MAXPENDING",
    "CONSUMERTTL",
    "KEYFIELD",
    "PERKEY",
    "ONDEAD",
    "RATE",
    "KEYRATE",
    "PRIORITYFIELD",
    "PRIORITYRATIO",
    "FILTER",
    "JITTER",
    "WIDENONLY",
    "NARROW",
];

/// The arguments, for COMMAND DOCS and the reference.
pub(crate) const ARGUMENTS: &str = "key group [RESET] [ACKWAIT milliseconds] [BACKOFF delays] [MAXDELIVER count] [DEADLETTER target] \
     [MAXPENDING count] [CONSUMERTTL milliseconds] [KEYFIELD field] [PERKEY count] [ONDEAD action] \
     [RATE count milliseconds] [KEYRATE count milliseconds] [PRIORITYFIELD field] [PRIORITYRATIO count] \
     [FILTER field count pattern [pattern ...]] [JITTER percent] [WIDENONLY enabled] [NARROW]";

/// The lines of XGROUP HELP.
pub(super) const HELP: &[&str] = &[
    "POLICY <key> <group> [option ...]",
    "    Show or change how the server delivers and retries the group's entries. 0 turns a limit off. Options:",
    "    * ACKWAIT ms",
    "      Deliver an entry again if it is not acknowledged within this time.",
    "    * BACKOFF ms,ms,...",
    "      Wait this long after each failed attempt. The last delay repeats.",
    "    * MAXDELIVER count",
    "      Deliver an entry at most this many times.",
    "    * DEADLETTER key",
    "      Move an entry to this stream after its last attempt.",
    "    * MAXPENDING count",
    "      Deliver no new entries while this many are unacknowledged.",
    "    * CONSUMERTTL ms",
    "      Remove a consumer that is idle for this long, and retry its entries.",
    "    * KEYFIELD field",
    "      Deliver entries with the same value in this field in order. Needs ACKWAIT.",
    "    * PERKEY count",
    "      Allow this many pending entries per key, instead of 1.",
    "    * ONDEAD PAUSE|RELEASE",
    "      Whether a dead letter pauses its key.",
    "    * RATE count ms, KEYRATE count ms",
    "      Deliver at most this many entries in any window, for the group or per key. Also written 10/1s.",
    "    * PRIORITYFIELD field",
    "      Deliver urgent entries first. The field holds 1 (urgent) to 5, and defaults to 3.",
    "    * PRIORITYRATIO count",
    "      Deliver a less urgent entry after this many have passed over it: 10 by default, 0 for never.",
    "    * FILTER field count pattern [pattern ...]",
    "      Deliver only entries whose field is one of these values, or starts with a prefix that ends in *.",
    "      An empty field and a count of 0 remove the filter.",
    "    * RESET",
    "      Remove the policy, or replace it with the other options.",
    "    * JITTER percent",
    "      Shorten each back-off by a random amount of up to this percentage.",
    "    * WIDENONLY YES|NO",
    "      Make FILTER add to the group's filter instead of replacing it.",
    "    * NARROW",
    "      Replace the filter despite WIDENONLY.",
];

pub(crate) fn xgroup(args: &[Bytes]) -> Parsed {
    if args.len() == 4 {
        return show(args, false);
    }
    let (mut parsed, mut seen) = (Vec::new(), Vec::new());
    for at in options(args) {
        let name = OPTIONS.into_iter().find(|name| is(&args[at], name)).ok_or_else(|| {
            let shown = text(&args[at][..args[at].len().min(64)]).escape_debug().to_string();
            match seen.last() {
                Some(&"BACKOFF") if args[at].first().is_some_and(u8::is_ascii_digit) => {
                    "ERR BACKOFF takes one argument: separate the delays by commas, such as 1000,5000".into()
                }
                Some(&"FILTER") => format!("ERR unknown option '{shown}': if it is a pattern, raise the count in FILTER field count pattern ..."),
                _ => format!("ERR unknown option '{shown}': XGROUP POLICY takes {}", OPTIONS.join(", ")),
            }
        })?;
        if seen.contains(&name) {
            return Err(format!("ERR {name} specified multiple times").into());
        }
        seen.push(name);
        let value = || args.get(at + 1).ok_or_else(|| format!("ERR {name} needs a value"));
        parsed.push(match name {
            "RESET" => PolicyOption::Reset,
            "ACKWAIT" => PolicyOption::AckWait(duration(name, value()?)?),
            "BACKOFF" => PolicyOption::Backoff(backoff(value()?)?),
            "MAXDELIVER" => PolicyOption::MaxDeliver(count(name, value()?)?),
            "DEADLETTER" => PolicyOption::DeadLetter(value()?.clone()),
            "MAXPENDING" => PolicyOption::MaxPending(count(name, value()?)?),
            "KEYFIELD" => PolicyOption::KeyField(field(name, value()?)?),
            "PRIORITYFIELD" => PolicyOption::PriorityField(field(name, value()?)?),
            "PRIORITYRATIO" => {
                let ratio = unsigned(value()?).filter(|ratio| *ratio <= LIMIT_MAX);
                PolicyOption::PriorityRatio(ratio.ok_or(OptionError::BadRatio)?)
            }
            "FILTER" => PolicyOption::Filter(filter(&args[at + 1..])?),
            "WIDENONLY" if is(value()?, "YES") => PolicyOption::WidenOnly(true),
            "WIDENONLY" if is(value()?, "NO") => PolicyOption::WidenOnly(false),
            "WIDENONLY" => return Err("ERR WIDENONLY takes YES or NO".into()),
            "NARROW" => PolicyOption::Narrow,
            "JITTER" => {
                let given = &value()?[..];
                let percent =
                    unsigned(given.strip_suffix(b"%").unwrap_or(given)).filter(|percent| *percent <= 100);
                PolicyOption::JitterPercent(percent.ok_or(OptionError::BadJitter)? as u8)
            }
            "PERKEY" => {
                let count = unsigned(value()?).filter(|count| (1..=LIMIT_MAX).contains(count));
                PolicyOption::PerKey(
                    count.ok_or_else(|| format!("ERR PERKEY must be between 1 and {LIMIT_MAX}"))?,
                )
            }
            "ONDEAD" if is(value()?, "PAUSE") => PolicyOption::PauseOnDead(true),
            "ONDEAD" if is(value()?, "RELEASE") => PolicyOption::PauseOnDead(false),
            "ONDEAD" => return Err("ERR ONDEAD takes PAUSE or RELEASE".into()),
            "RATE" => PolicyOption::Rate(rate(name, &args[at + 1..])?),
            "KEYRATE" => PolicyOption::KeyRate(rate(name, &args[at + 1..])?),
            "CONSUMERTTL" => PolicyOption::ConsumerTtl(duration(name, value()?)?),
            _ => return Err(SYNTAX.into()),
        });
    }
    let command = DeliveryCommand::set_options(args[2].clone(), args[3].clone(), parsed);
    Ok(Request::write(Command::Delivery(Box::new(command))))
}

/// Whether the first mistake in an XGROUP POLICY is a word that is not an option.
pub(crate) fn fails_at_unknown_option(args: &[Bytes]) -> bool {
    let unknown = options(args).find(|at| !OPTIONS.iter().any(|name| is(&args[*at], name)));
    unknown.is_some_and(|at| xgroup(&args[..at]).is_ok())
}

/// The positions of the options of an XGROUP POLICY.
pub(crate) fn options(args: &[Bytes]) -> impl Iterator<Item = usize> {
    let next = |at: &usize| match args.get(*at)? {
        name if is(name, "RESET") || is(name, "NARROW") => Some(at + 1),
        name if is(name, "RATE") || is(name, "KEYRATE") => {
            Some(if split_rate(args.get(at + 1)?).is_some() { at + 2 } else { at + 3 })
        }
        name if is(name, "FILTER") => {
            let patterns = args.get(at + 2).and_then(|count| unsigned(count)).unwrap_or(0);
            (at + 3).checked_add(usize::try_from(patterns).ok()?)
        }
        _ => Some(at + 2),
    };
    std::iter::successors(Some(4), next).take_while(|at| *at < args.len())
}

pub(crate) fn xinfo(args: &[Bytes]) -> Parsed {
    match args {
        [_, _, key] => Ok(Request::read(Query::Delivery(DeliveryQuery::Skipped { key: key.clone() }))),
        [_, _, _, _] => show(args, true),
        _ => Err(wrong_arity("xinfo|policy")),
    }
}

fn show(args: &[Bytes], with_stats: bool) -> Parsed {
    let query = DeliveryQuery::Policy { key: args[2].clone(), group: args[3].clone(), with_stats };
    Ok(Request::read(Query::Delivery(query)))
}

pub(super) fn unsigned(arg: &[u8]) -> Option<u64> {
    u64::try_from(weir_resp::parse_i64(arg)?).ok()
}

/// Why the value of an option is invalid. The message is the client's error reply.
#[derive(Debug, thiserror::Error)]
pub(super) enum OptionError {
    #[error("ERR {range}")]
    OutOfRange { range: AllowedRange },
    #[error("ERR {range}: {cause}")]
    BadUnit { range: AllowedRange, cause: UnitError },
    #[error("ERR {range}: write an integer, or add a unit as in {}", .range.unit.example())]
    NotAnInteger { range: AllowedRange },
    #[error("ERR {name} must be at least 1 millisecond")]
    ZeroPeriod { name: String },
    #[error(
        "ERR {name} takes a count up to {LIMIT_MAX} and a window, such as 100 1s or 100/1s, or 0 0 for no limit"
    )]
    BadRate { name: String },
    #[error("ERR {name} needs a unit after the slash, such as 100/1s or 100/m")]
    RateWithoutUnit { name: String },
    #[error("ERR BACKOFF takes at most {BACKOFF_STEPS_MAX} delays: the last one repeats")]
    TooManyDelays,
    #[error("ERR BACKOFF needs commas between its delays, such as 1s,5s or, in milliseconds, 1000,5000")]
    DelaysWithoutCommas,
    #[error("ERR {name} takes a field name of at most {FIELD_BYTES_MAX} bytes")]
    LongField { name: String },
    #[error("ERR PRIORITYRATIO must be between 1 and {LIMIT_MAX}, or 0 for strict priorities")]
    BadRatio,
    #[error("ERR JITTER takes a percentage as an integer between 0 and 100, such as JITTER 20")]
    BadJitter,
    #[error("ERR FILTER takes a field, a count and that many patterns, such as FILTER type 2 email sms:*")]
    BadFilter,
    #[error("ERR FILTER needs both a field and a pattern: to remove the filter, use FILTER \"\" 0")]
    HalfFilter,
    #[error(
        "ERR FILTER takes at most {FILTER_PATTERNS_MAX} patterns of at most {FIELD_BYTES_MAX} bytes each"
    )]
    LargeFilter,
    #[error(
        "ERR a pattern of FILTER is an exact value or a prefix followed by *, so * can only be its last character"
    )]
    InnerWildcard,
}

impl From<OptionError> for Refused {
    fn from(error: OptionError) -> Refused {
        Refused::from(error.to_string())
    }
}

/// The values that the option `name` accepts.
#[derive(Debug)]
pub(super) struct AllowedRange {
    name: String,
    values: RangeInclusive<u64>,
    unit: Bare,
}

impl std::fmt::Display for AllowedRange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} must be between {} and {} {}",
            self.name,
            self.values.start(),
            self.values.end(),
            self.unit.name()
        )
    }
}

/// The unit of a number that has no suffix.
#[derive(Debug, Clone, Copy)]
pub(super) enum Bare {
    Milliseconds,
    Seconds,
    Bytes,
}

impl Bare {
    fn name(self) -> &'static str {
        match self {
            Bare::Milliseconds => "milliseconds",
            Bare::Seconds => "seconds",
            Bare::Bytes => "bytes",
        }
    }

    fn example(self) -> &'static str {
        match self {
            Bare::Milliseconds => "30s",
            Bare::Seconds => "7d",
            Bare::Bytes => "1gb",
        }
    }
}

/// Parses the value of the option `name`: an integer, or a number with a unit. The result and `max` are in the unit
/// `bare`.
pub(super) fn quantity(name: &str, arg: &[u8], bare: Bare, max: u64) -> Result<u64, OptionError> {
    quantity_within(name, arg, bare, 0..=max)
}

/// Like [`quantity`], with a lower bound too.
pub(super) fn quantity_within(
    name: &str,
    arg: &[u8],
    bare: Bare,
    values: RangeInclusive<u64>,
) -> Result<u64, OptionError> {
    let with_unit = arg.len() <= QUANTITY_BYTES_MAX && arg.last().is_some_and(u8::is_ascii_alphabetic);
    let parsed = with_unit.then(|| match bare {
        Bare::Milliseconds => parse_duration_in(&text(arg), Duration::from_millis(1)),
        Bare::Seconds => parse_duration_in(&text(arg), Duration::from_secs(1)),
        Bare::Bytes => parse_size(&text(arg)),
    });
    parsed.map_or_else(|| unsigned(arg), Result::ok).filter(|value| values.contains(value)).ok_or_else(|| {
        let range = AllowedRange { name: name.to_owned(), values, unit: bare };
        match parsed {
            Some(Err(cause)) => OptionError::BadUnit { range, cause },
            None if unsigned(arg).is_none() => OptionError::NotAnInteger { range },
            _ => OptionError::OutOfRange { range },
        }
    })
}

fn count(name: &str, arg: &[u8]) -> Parsed<u64> {
    unsigned(arg).ok_or_else(|| format!("ERR {name} must be a positive integer, or 0 for no limit").into())
}

pub(super) fn duration(name: &str, arg: &[u8]) -> Result<u64, OptionError> {
    quantity(name, arg, Bare::Milliseconds, DURATION_MS_MAX)
}

/// Parses a duration that must not be 0.
pub(super) fn period(name: &str, arg: &[u8]) -> Result<u64, OptionError> {
    Some(duration(name, arg)?)
        .filter(|ms| *ms > 0)
        .ok_or_else(|| OptionError::ZeroPeriod { name: name.to_owned() })
}

/// Splits a rate of the form `count/window`.
fn split_rate(arg: &[u8]) -> Option<(&[u8], &[u8])> {
    let slash = arg.iter().take(QUANTITY_BYTES_MAX).position(|byte| *byte == b'/')?;
    Some((&arg[..slash], &arg[slash + 1..]))
}

/// Parses `count window`, `count/window` or `count/unit`, which further options may follow.
fn rate(name: &str, args: &[Bytes]) -> Result<Rate, OptionError> {
    let first = args.first().map_or(&[][..], |arg| &arg[..]);
    let (count, length) = match split_rate(first) {
        None => (first, args.get(1).cloned()),
        Some((_, length)) if !length.last().is_some_and(u8::is_ascii_alphabetic) => {
            return Err(OptionError::RateWithoutUnit { name: name.to_owned() });
        }
        Some((count, unit)) if unit[0].is_ascii_alphabetic() => (count, Some([b"1", unit].concat().into())),
        Some((count, length)) => (count, Some(Bytes::copy_from_slice(length))),
    };
    let window = format!("the window of {name}");
    match (unsigned(count), &length) {
        (Some(0), Some(arg)) => duration(&window, arg).map(|_| Rate::default()),
        (Some(count @ ..=LIMIT_MAX), Some(arg)) => Ok(Rate { count, window_ms: period(&window, arg)? }),
        _ => Err(OptionError::BadRate { name: name.to_owned() }),
    }
}

fn field(name: &str, arg: &Bytes) -> Result<Bytes, OptionError> {
    (arg.len() <= FIELD_BYTES_MAX)
        .then(|| arg.clone())
        .ok_or_else(|| OptionError::LongField { name: name.to_owned() })
}

/// Parses `field count pattern ...`, which further options may follow.
fn filter(args: &[Bytes]) -> Result<Filter, OptionError> {
    let [name, count, rest @ ..] = args else { return Err(OptionError::BadFilter) };
    let count = unsigned(count).ok_or(OptionError::BadFilter)?;
    if count > FILTER_PATTERNS_MAX as u64 {
        return Err(OptionError::LargeFilter);
    }
    let patterns = rest.get(..count as usize).ok_or(OptionError::BadFilter)?;
    if name.is_empty() != patterns.is_empty() {
        return Err(OptionError::HalfFilter);
    }
    if patterns.iter().any(|pattern| pattern.len() > FIELD_BYTES_MAX) {
        return Err(OptionError::LargeFilter);
    }
    // A glob such as `*.created` would be taken as an exact value, and silently match nothing.
    if patterns.iter().any(|pattern| pattern.split_last().is_some_and(|(_, prefix)| prefix.contains(&b'*'))) {
        return Err(OptionError::InnerWildcard);
    }
    Ok(Filter { field: field("FILTER", name)?, patterns: patterns.to_vec() })
}

fn backoff(arg: &[u8]) -> Result<Vec<u64>, OptionError> {
    let steps = || arg.split(|byte| *byte == b',');
    if steps().nth(BACKOFF_STEPS_MAX).is_some() {
        return Err(OptionError::TooManyDelays);
    }
    // As one duration, `1s 5s` would be six seconds.
    if steps()
        .any(|step| step.trim_ascii().windows(2).any(|pair| pair[0] == b' ' && pair[1].is_ascii_digit()))
    {
        return Err(OptionError::DelaysWithoutCommas);
    }
    steps()
        .map(|step| duration("BACKOFF takes delays separated by commas, and each", step.trim_ascii()))
        .collect()
}
