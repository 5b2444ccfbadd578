//! The options of the hash commands that take `FIELDS numfields field [field ...]`.

use super::keys::{invalid_expire, scaled};
use super::*;
use crate::errors::wrong_arity;
use weir_stream::{ExpireCondition, ExpireWhen, FieldCondition, KeepUntil};

/// The latest expiry time of a field, in Unix milliseconds.
const END_MS_MAX: i64 = (1 << 46) - 1;
/// The longest time to live. Until the year 2039, adding it to the clock stays within [`END_MS_MAX`]. After that, the
/// sum is capped.
const DELTA_MS_MAX: i64 = END_MS_MAX - (1 << 41);

/// `FIELDS numfields field [field ...]` and nothing else.
pub(super) fn fields_alone(args: &[Bytes]) -> Parsed<Vec<Bytes>> {
    if !is(&args[0], "FIELDS") {
        return Err(Refused::from("ERR Mandatory argument FIELDS is missing or not at the right position"));
    }
    match weir_resp::parse_i64(&args[1]).filter(|count| *count > 0) {
        None => Err(Refused::from("ERR Number of fields must be a positive integer")),
        Some(count) if count as u64 != args.len() as u64 - 2 => {
            Err(Refused::from("ERR The `numfields` parameter must match the number of arguments"))
        }
        Some(_) => Ok(args[2..].to_vec()),
    }
}

/// Parses the expiry time or time to live of a field.
pub(super) fn end(value: &[u8], unit_ms: i64, absolute: bool, name: &'static str) -> Parsed<ExpireWhen> {
    let n = int(value)?;
    if n < 0 {
        return Err(Refused::from("ERR invalid expire time, must be >= 0"));
    }
    let ms = scaled(n, unit_ms, name)?;
    match absolute {
        true if ms <= END_MS_MAX => Ok(ExpireWhen::At(ms)),
        false if ms <= DELTA_MS_MAX => Ok(ExpireWhen::In(ms)),
        _ => Err(invalid_expire(name)),
    }
}

fn count(arg: &[u8], otherwise: &'static str) -> Parsed<usize> {
    let count = weir_resp::parse_i64(arg).filter(|count| (1..=i64::from(i32::MAX)).contains(count));
    count.map(|count| count as usize).ok_or_else(|| Refused::from(otherwise))
}

fn unknown(arg: &[u8]) -> Refused {
    // Redis trims line breaks from the end of an error.
    Refused::from(format!("ERR unknown argument: {}", text(arg).trim_end_matches(['\r', '\n'])))
}

const TWICE: &str = "ERR FIELDS keyword specified multiple times";
const MISSING: &str = "ERR missing FIELDS argument";
const TOO_FEW: &str = "ERR wrong number of arguments";

/// Parses the arguments after the time in HEXPIRE and similar commands. They may come in any order.
pub(super) fn condition_and_fields(args: &[Bytes]) -> Parsed<(ExpireCondition, Vec<Bytes>)> {
    let conditions = [
        ("NX", ExpireCondition::IfNone),
        ("XX", ExpireCondition::IfSome),
        ("GT", ExpireCondition::IfLater),
        ("LT", ExpireCondition::IfSooner),
    ];
    let (mut found, mut fields) = (Vec::new(), None);
    let mut at = 0;
    while let Some(option) = args.get(at) {
        at += 1;
        if let Some((_, condition)) = conditions.iter().find(|(word, _)| is(option, word)) {
            if !found.contains(condition) {
                found.push(*condition);
            }
        } else if is(option, "FIELDS") {
            if fields.is_some() {
                return Err(Refused::from(TWICE));
            }
            let [number, rest @ ..] = &args[at..] else { return Err(Refused::from(NO_FIELDS)) };
            if rest.is_empty() {
                return Err(Refused::from(NO_FIELDS));
            }
            let number = count(number, "ERR Parameter `numFields` should be greater than 0")?;
            fields = Some(rest.get(..number).ok_or_else(|| Refused::from(TOO_FEW))?.to_vec());
            at += 1 + number;
        } else {
            return Err(unknown(option));
        }
    }
    let fields = fields.ok_or_else(|| Refused::from(MISSING))?;
    match found[..] {
        [] => Ok((ExpireCondition::Always, fields)),
        [condition] => Ok((condition, fields)),
        _ => Err(Refused::from("ERR Multiple condition flags specified")),
    }
}

const NO_FIELDS: &str = "ERR FIELDS requires at least numfields and one field argument";

/// The arguments of HGETEX and HSETEX after the key. They may come in any order.
#[derive(Default)]
pub(super) struct Options {
    /// EX, PX, EXAT, PXAT, PERSIST; KEEPTTL is `Some(None)`.
    pub(super) until: Option<Option<KeepUntil>>,
    pub(super) condition: Option<FieldCondition>,
    /// The field names or, for HSETEX, alternating names and values.
    pub(super) fields: Vec<Bytes>,
}

impl Options {
    /// Parses the options. `pairs` means that each field has a value, as in HSETEX.
    pub(super) fn of(args: &[Bytes], pairs: bool, name: &'static str) -> Parsed<Options> {
        let units = [("EX", 1000, false), ("PX", 1, false), ("EXAT", 1000, true), ("PXAT", 1, true)];
        let conditions = [("FNX", FieldCondition::IfAbsent), ("FXX", FieldCondition::IfPresent)];
        let mut options = Options::default();
        let mut at = 0;
        while let Some(option) = args.get(at) {
            at += 1;
            if let Some((_, unit_ms, absolute)) = units.iter().find(|(word, ..)| is(option, word)) {
                options.is_free(pairs)?;
                let value = args.get(at).ok_or_else(|| Refused::from("ERR missing expire time"))?;
                let end = end(value, *unit_ms, *absolute, name)?;
                options.until = Some(Some(KeepUntil::Deadline(end)));
                at += 1;
            } else if is(option, if pairs { "KEEPTTL" } else { "PERSIST" }) {
                options.is_free(pairs)?;
                options.until = Some((!pairs).then_some(KeepUntil::Forever));
            } else if let Some((_, condition)) = conditions.iter().find(|(word, _)| pairs && is(option, word))
            {
                if options.condition.replace(*condition).is_some() {
                    return Err(Refused::from("ERR Only one of FXX or FNX arguments can be specified"));
                }
            } else if is(option, "FIELDS") {
                if !options.fields.is_empty() {
                    return Err(Refused::from(TWICE));
                }
                let number = args.get(at).ok_or_else(|| wrong_arity(name))?;
                let number = count(number, "ERR invalid number of fields")? * if pairs { 2 } else { 1 };
                let fields = args[at + 1..].get(..number).ok_or_else(|| Refused::from(TOO_FEW))?;
                options.fields = fields.to_vec();
                at += 1 + number;
            } else {
                return Err(unknown(option));
            }
        }
        if options.fields.is_empty() { Err(Refused::from(MISSING)) } else { Ok(options) }
    }

    fn is_free(&self, pairs: bool) -> Parsed<()> {
        match (self.until, pairs) {
            (None, _) => Ok(()),
            (_, true) => {
                Err(Refused::from("ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified"))
            }
            (_, false) => {
                Err(Refused::from("ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified"))
            }
        }
    }
}
