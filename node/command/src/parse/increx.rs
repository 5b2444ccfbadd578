//! INCREX.

use super::strings::{Given, end_option};
use super::*;
use weir_stream::{Bounded, Command, Extended, Increment, IncrementWithin, KeepUntil, StringEdit};

/// The options as given. The increment is parsed at once, and the other values after all options are known.
#[derive(Default)]
struct Options<'a> {
    by: Option<By>,
    lower: Option<&'a Bytes>,
    upper: Option<&'a Bytes>,
    end: Option<Given<'a>>,
    persist: bool,
    saturate: bool,
    keeps_end: bool,
}

enum By {
    Int(i64),
    Float(Extended),
}

pub(crate) fn increx(args: &[Bytes]) -> Parsed {
    let given = options(&args[2..])?;
    let by = match given.by.unwrap_or(By::Int(1)) {
        By::Float(by) => {
            let bound = |text: Option<&Bytes>, otherwise, wrong: &'static str| match text {
                Some(text) => Extended::parse(text).ok_or_else(|| Refused::from(wrong)),
                None => Ok(otherwise),
            };
            let lower = bound(given.lower, Extended::MAX.negated(), "ERR LBOUND is not a valid float")?;
            let upper = bound(given.upper, Extended::MAX, "ERR UBOUND is not a valid float")?;
            Increment::Float(bounded(by, lower, upper)?)
        }
        By::Int(by) => {
            let bound = |text: Option<&Bytes>, otherwise, wrong| match text {
                Some(text) => int_or(text, wrong),
                None => Ok(otherwise),
            };
            let lower = bound(given.lower, i64::MIN, "ERR LBOUND is not an integer or out of range")?;
            let upper = bound(given.upper, i64::MAX, "ERR UBOUND is not an integer or out of range")?;
            Increment::Int(bounded(by, lower, upper)?)
        }
    };
    let until = match given.end {
        Some(end) => Some(KeepUntil::Deadline(end.end("increx")?)),
        None if given.keeps_end => return Err(Refused::from("ERR ENX flag requires an expiration")),
        None => given.persist.then_some(KeepUntil::Forever),
    };
    let edit = IncrementWithin { by, saturate: given.saturate, until, keeps_end: given.keeps_end };
    let edit = StringEdit::IncrementWithin(edit);
    Ok(Request::write(Command::EditString { key: args[1].clone(), edit }))
}

fn options(args: &[Bytes]) -> Parsed<Options<'_>> {
    let wrong = || Refused::from(SYNTAX);
    let mut given = Options::default();
    let mut at = 0;
    while let Some(option) = args.get(at) {
        at += 1;
        let flag = match option {
            _ if is(option, "SATURATE") => Some(&mut given.saturate),
            _ if is(option, "PERSIST") => Some(&mut given.persist),
            _ if is(option, "ENX") => Some(&mut given.keeps_end),
            _ => None,
        };
        if let Some(flag) = flag {
            if std::mem::replace(flag, true) {
                return Err(wrong());
            }
            continue;
        }
        let value = args.get(at).ok_or_else(wrong)?;
        let was_given = match option {
            _ if is(option, "LBOUND") => given.lower.replace(value).is_some(),
            _ if is(option, "UBOUND") => given.upper.replace(value).is_some(),
            _ if given.by.is_none() && is(option, "BYINT") => {
                let by = int_or(value, "ERR Increment is not an integer or out of range")?;
                given.by.replace(By::Int(by)).is_some()
            }
            _ if given.by.is_none() && is(option, "BYFLOAT") => {
                let by = Extended::parse(value).ok_or("ERR Increment is not a valid float")?;
                if by.is_infinite() {
                    return Err(Refused::from("ERR BYFLOAT increment cannot be Infinity"));
                }
                given.by.replace(By::Float(by)).is_some()
            }
            _ => given.end.replace(end_option(&args[at - 1..], None).ok_or_else(wrong)?).is_some(),
        };
        if was_given {
            return Err(wrong());
        }
        at += 1;
    }
    match given.persist && (given.end.is_some() || given.keeps_end) {
        true => Err(wrong()),
        false => Ok(given),
    }
}

fn bounded<T: PartialOrd>(by: T, lower: T, upper: T) -> Parsed<Bounded<T>> {
    match lower > upper {
        true => Err(Refused::from("ERR LBOUND can't be greater than UBOUND")),
        false => Ok(Bounded { by, lower, upper }),
    }
}
