//! The options of a policy and of retention, as text. The command line's flags and the console's forms come from these tables.

use super::error::PlanError;
use super::filter_text;
use crate::Name;
use crate::dlq::Command;
use crate::dlq::connection::{field, number, text};
use bytes::Bytes;
use weir_resp::Value;
use weir_types::units::{parse_duration, parse_size};

/// The default of PRIORITYRATIO.
const RATIO_DEFAULT: u64 = 10;

/// One option. An empty value means that it is off, or has its default.
#[derive(Debug)]
pub struct Setting {
    /// The name of its flag, and in JSON.
    pub name: &'static str,
    /// One line for `--help` and the form.
    pub help: &'static str,
    /// Its name in commands and replies.
    option: &'static str,
    kind: Kind,
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    Milliseconds,
    Steps,
    Seconds,
    /// With its default.
    Count(u64),
    Percent,
    Size,
    Name,
    Rate,
    /// PRIORITYRATIO, for which 0 is not the default.
    Ratio,
    Filter,
    /// The default and the other word.
    Choice(&'static str, &'static str),
}

const fn setting(name: &'static str, option: &'static str, kind: Kind, help: &'static str) -> Setting {
    Setting { name, help, option, kind }
}

/// The options of `XGROUP POLICY`.
pub const POLICY: &[Setting] = &[
    setting("ack-wait", "ackwait", Kind::Milliseconds, "Retry an entry that is unacknowledged for this long"),
    setting("backoff", "backoff", Kind::Steps, "Waits after the first, second and later failures"),
    setting("jitter", "jitter", Kind::Percent, "Shorten each back-off at random by up to this percentage"),
    setting("max-deliver", "maxdeliver", Kind::Count(0), "Deliver an entry at most this often"),
    setting("dead-letter", "deadletter", Kind::Name, "Stream for entries without attempts left"),
    setting("max-pending", "maxpending", Kind::Count(0), "Deliver nothing new while this many are pending"),
    setting(
        "consumer-ttl",
        "consumerttl",
        Kind::Milliseconds,
        "Remove a consumer that is silent for this long",
    ),
    setting("rate", "rate", Kind::Rate, "Most deliveries of the group in any window"),
    setting("key-field", "keyfield", Kind::Name, "Keep the order per value of this field"),
    setting("per-key", "perkey", Kind::Count(1), "Most pending entries of one key; 1 by default"),
    setting(
        "on-dead",
        "ondead",
        Kind::Choice("release", "pause"),
        "What a dead letter does to its key; release by default",
    ),
    setting("key-rate", "keyrate", Kind::Rate, "Most deliveries of one key in any window"),
    setting(
        "priority-field",
        "priorityfield",
        Kind::Name,
        "Field with the priority, 1 (urgent) to 5; 3 if it is missing",
    ),
    setting(
        "priority-ratio",
        "priorityratio",
        Kind::Ratio,
        "Deliveries before a lower priority gets one; 10 by default, 0 for strict",
    ),
    setting("filter", "filter", Kind::Filter, "Deliver only entries with one of these values or prefixes"),
];

/// The retention options of `XCFGSET`.
pub const RETENTION: &[Setting] = &[
    setting("max-length", "retain-maxlen", Kind::Count(0), "Keep about this many entries"),
    setting("max-age", "retain-duration", Kind::Seconds, "Keep entries for this long"),
    setting("max-bytes", "retain-bytes", Kind::Size, "Keep entries up to this size"),
    setting(
        "drop-finished",
        "retain-unacked",
        Kind::Choice("no", "yes"),
        "Drop entries that all groups have finished",
    ),
];

impl Setting {
    /// The form of its value.
    pub fn placeholder(&self) -> &'static str {
        match self.kind {
            Kind::Milliseconds | Kind::Seconds => "DURATION",
            Kind::Steps => "DURATION,...",
            Kind::Count(_) | Kind::Ratio => "N",
            Kind::Filter => "FIELD=VALUE,...",
            Kind::Percent => "PERCENT",
            Kind::Size => "SIZE",
            Kind::Name => "NAME",
            Kind::Rate => "N/DURATION",
            Kind::Choice("no", _) => "yes|no",
            Kind::Choice(..) => "pause|release",
        }
    }

    fn show(&self, reply: &Value) -> Option<String> {
        let value = field(reply, self.option)?;
        let positive = |value: &Value| number(value).filter(|number| *number > 0);
        Some(match self.kind {
            Kind::Milliseconds => duration_text(positive(value)?),
            Kind::Seconds => duration_text(positive(value)?.saturating_mul(1000)),
            Kind::Count(default) => positive(value).filter(|count| *count != default)?.to_string(),
            Kind::Ratio => number(value).filter(|ratio| *ratio != RATIO_DEFAULT)?.to_string(),
            Kind::Percent => positive(value)?.to_string(),
            Kind::Filter => filter_text::show(reply)?,
            Kind::Size => {
                in_units(positive(value)?, &[(1 << 30, "gb"), (1 << 20, "mb"), (1 << 10, "kb")], "")
            }
            Kind::Name if value.bytes()? == "off" => r"\x6fff".to_owned(),
            Kind::Name => Name::from(&value.bytes()?[..]).to_string(),
            Kind::Steps => {
                let steps =
                    value.array().filter(|steps| steps.iter().any(|step| positive(step).is_some()))?;
                steps.iter().filter_map(number).map(duration_text).collect::<Vec<_>>().join(",")
            }
            Kind::Rate => {
                let [count, window] = value.array()? else { return None };
                format!("{}/{}", positive(count)?, duration_text(number(window)?))
            }
            Kind::Choice(_, other) => {
                (positive(value).is_some() || value.bytes()? == other).then(|| other.to_owned())?
            }
        })
    }

    /// The option with its arguments. Equal values give equal arguments, however they are spelled.
    pub(super) fn arguments(&self, given: &str) -> Result<Vec<Bytes>, PlanError> {
        let invalid = |expected| PlanError::InvalidValue { name: self.name, expected };
        let count = |text: &str| text.trim().parse::<u64>().map_err(|_| invalid("a whole number"));
        let ms = |text: &str| duration_ms(self.name, text);
        let is_unset = matches!(given.trim(), "" | "off");
        let value = if is_unset { "0" } else { given.trim() };
        let mut arguments = vec![text(self.option.to_ascii_uppercase())];
        let last = match self.kind {
            Kind::Milliseconds => text(ms(value)?),
            Kind::Seconds => text(ms(value)?.div_ceil(1000)),
            Kind::Count(default) => text(count(value)?.max(default)),
            Kind::Percent => {
                let percent =
                    count(value.strip_suffix('%').unwrap_or(value)).ok().filter(|percent| *percent <= 100);
                text(percent.ok_or_else(|| invalid("a whole percentage from 0 to 100"))?)
            }
            Kind::Ratio if is_unset => text(RATIO_DEFAULT),
            Kind::Ratio => text(count(value)?),
            Kind::Filter => return Ok([arguments, filter_text::arguments(given)?].concat()),
            Kind::Size => text(parse_size(value).map_err(|_| invalid("a size such as 50gb"))?),
            Kind::Name if given == "off" => Bytes::new(),
            Kind::Name => {
                let Ok(Name(name)) = given.parse();
                name.into()
            }
            Kind::Steps => {
                let mut steps = Vec::new();
                for step in value.split(',') {
                    steps.push(ms(step)?.to_string());
                }
                text(steps.join(","))
            }
            Kind::Rate => {
                let parts = if value == "0" { Some(("0", "0")) } else { value.split_once('/') };
                let (most, window) = parts.ok_or_else(|| invalid("a count and a window, such as 100/1s"))?;
                arguments.push(text(count(most)?));
                text(if window.starts_with(char::is_alphabetic) {
                    ms(&format!("1{window}"))?
                } else {
                    ms(window)?
                })
            }
            Kind::Choice(default, _) if value == "0" || value.eq_ignore_ascii_case(default) => default.into(),
            Kind::Choice(_, other) if value.eq_ignore_ascii_case(other) => other.into(),
            Kind::Choice(..) => return Err(invalid(self.placeholder())),
        };
        arguments.push(last);
        Ok(arguments)
    }
}

/// The value of each option of one table.
#[derive(Debug, Clone)]
pub struct Settings(pub Vec<(&'static Setting, String)>);

impl Settings {
    /// The command that reads a group's policy, or without a group the stream's retention.
    pub fn command(key: &Name, group: Option<&Name>) -> Command {
        let name = if group.is_some() { "XINFO POLICY" } else { "XINFO STREAM" };
        Command::read(name, &key.into(), group.map(Bytes::from))
    }

    /// Reads [`POLICY`] or [`RETENTION`] from the reply to that command.
    pub fn parse(table: &'static [Setting], reply: &Value) -> Settings {
        Settings(table.iter().map(|setting| (setting, setting.show(reply).unwrap_or_default())).collect())
    }

    /// Whether the option of this name is set.
    pub fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(setting, value)| setting.name == name && !value.is_empty())
    }
}

/// A unit is required, because a bare number means milliseconds in commands but seconds in flags.
pub(super) fn duration_ms(name: &'static str, text: &str) -> Result<u64, PlanError> {
    let ms = parse_duration(text.trim(), None)
        .ok()
        .and_then(|time| u64::try_from(time.as_nanos().div_ceil(1_000_000)).ok());
    ms.ok_or(PlanError::InvalidValue { name, expected: "a duration with a unit, such as 500ms, 30s or 7d" })
}

/// In the largest unit that keeps it exact.
pub(super) fn duration_text(ms: u64) -> String {
    in_units(ms, &[(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s")], "ms")
}

fn in_units(number: u64, units: &[(u64, &str)], smallest: &str) -> String {
    let exact = units.iter().find(|(size, _)| number > 0 && number.is_multiple_of(*size));
    let (size, unit) = exact.copied().unwrap_or((1, smallest));
    format!("{}{unit}", number / size)
}
