//! Hashes.

use super::fields::{Options, condition_and_fields, end, fields_alone};
use super::*;
use crate::errors::wrong_arity;
use crate::request::Control;
use crate::request::import::{FieldsetCall, Import};
use weir_stream::{Command, Extended, FieldCondition, HashEdit, HashQuery, KeepUntil, Query};

fn edit(args: &[Bytes], edit: HashEdit) -> Parsed {
    Ok(Request::write(Command::EditHash { key: args[1].clone(), edit }))
}

fn query(args: &[Bytes], query: HashQuery) -> Parsed {
    Ok(Request::read(Query::Hash { key: args[1].clone(), query }))
}

fn pairs(strings: &[Bytes]) -> Vec<(Bytes, Bytes)> {
    strings.as_chunks::<2>().0.iter().map(|pair| (pair[0].clone(), pair[1].clone())).collect()
}

pub(crate) fn hset(args: &[Bytes]) -> Parsed {
    set(args, "hset", false)
}

pub(crate) fn hmset(args: &[Bytes]) -> Parsed {
    set(args, "hmset", true)
}

fn set(args: &[Bytes], name: &'static str, says_ok: bool) -> Parsed {
    if !args.len().is_multiple_of(2) {
        return Err(wrong_arity(name));
    }
    edit(args, HashEdit::Set { pairs: pairs(&args[2..]), says_ok })
}

pub(crate) fn hsetnx(args: &[Bytes]) -> Parsed {
    edit(args, HashEdit::SetNew { field: args[2].clone(), value: args[3].clone() })
}

pub(crate) fn hdel(args: &[Bytes]) -> Parsed {
    edit(args, HashEdit::Remove { fields: args[2..].to_vec() })
}

pub(crate) fn hincrby(args: &[Bytes]) -> Parsed {
    edit(args, HashEdit::Increment { field: args[2].clone(), by: int(&args[3])? })
}

pub(crate) fn hincrbyfloat(args: &[Bytes]) -> Parsed {
    match Extended::parse(&args[3]) {
        None => Err(Refused::from("ERR value is not a valid float")),
        Some(by) if by.is_infinite() => Err(Refused::from("ERR value is NaN or Infinity")),
        Some(by) => edit(args, HashEdit::IncrementFloat { field: args[2].clone(), by }),
    }
}

pub(crate) fn hget(args: &[Bytes]) -> Parsed {
    query(args, HashQuery::Get { field: args[2].clone() })
}

pub(crate) fn hmget(args: &[Bytes]) -> Parsed {
    query(args, HashQuery::GetMany { fields: args[2..].to_vec() })
}

pub(crate) fn hgetall(args: &[Bytes]) -> Parsed {
    query(args, HashQuery::All)
}

pub(crate) fn hkeys(args: &[Bytes]) -> Parsed {
    query(args, HashQuery::Fields)
}

pub(crate) fn hvals(args: &[Bytes]) -> Parsed {
    query(args, HashQuery::Values)
}

pub(crate) fn hlen(args: &[Bytes]) -> Parsed {
    query(args, HashQuery::Count)
}

pub(crate) fn hexists(args: &[Bytes]) -> Parsed {
    query(args, HashQuery::Has { field: args[2].clone() })
}

pub(crate) fn hstrlen(args: &[Bytes]) -> Parsed {
    query(args, HashQuery::Strlen { field: args[2].clone() })
}

/// The maximum number of fields that HRANDFIELD returns with repetitions, so that one call cannot exhaust memory.
const DRAWS_MAX: i64 = 1_000_000;

pub(crate) fn hrandfield(args: &[Bytes]) -> Parsed {
    let Some(count) = args.get(2) else { return query(args, HashQuery::Draw { count: None, values: false }) };
    let count = int(count)?;
    if count == i64::MIN {
        return Err(Refused::from(
            "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
        ));
    }
    let values = match &args[3..] {
        [] => false,
        [word] if is(word, "WITHVALUES") => true,
        _ => return Err(Refused::from(SYNTAX)),
    };
    if values && count.unsigned_abs() > i64::MAX as u64 / 2 {
        return Err(Refused::from("ERR value is out of range"));
    }
    if count < -DRAWS_MAX {
        return Err(Refused::from(format!("ERR up to {DRAWS_MAX} fields can be drawn")));
    }
    query(args, HashQuery::Draw { count: Some(count), values })
}

pub(crate) fn hscan(args: &[Bytes]) -> Parsed {
    // NOVALUES takes no value, and may appear at the position of any option.
    let (mut options, mut values, mut at) = (args[..3].to_vec(), true, 3);
    while let Some(option) = args.get(at) {
        if is(option, "NOVALUES") {
            values = false;
            at += 1;
        } else {
            options.extend(args[at..].iter().take(2).cloned());
            at += 2;
        }
    }
    let MemberScan { cursor, count, pattern } = member_scan(&options)?;
    query(args, HashQuery::Scan { cursor, count, pattern, values })
}

pub(crate) fn hgetdel(args: &[Bytes]) -> Parsed {
    edit(args, HashEdit::GetRemove { fields: fields_alone(&args[2..])? })
}

pub(crate) fn hgetex(args: &[Bytes]) -> Parsed {
    let Options { until, fields, .. } = Options::of(&args[2..], false, "hgetex")?;
    match until.flatten() {
        None => query(args, HashQuery::GetMany { fields }),
        Some(until) => edit(args, HashEdit::GetExpire { fields, until }),
    }
}

pub(crate) fn hsetex(args: &[Bytes]) -> Parsed {
    let Options { until, condition, fields } = Options::of(&args[2..], true, "hsetex")?;
    let (until, condition) =
        (until.unwrap_or(Some(KeepUntil::Forever)), condition.unwrap_or(FieldCondition::Always));
    edit(args, HashEdit::SetExpire { pairs: pairs(&fields), condition, until })
}

pub(crate) fn hexpire(args: &[Bytes]) -> Parsed {
    expire(args, 1000, false, "hexpire")
}

pub(crate) fn hpexpire(args: &[Bytes]) -> Parsed {
    expire(args, 1, false, "hpexpire")
}

pub(crate) fn hexpireat(args: &[Bytes]) -> Parsed {
    expire(args, 1000, true, "hexpireat")
}

pub(crate) fn hpexpireat(args: &[Bytes]) -> Parsed {
    expire(args, 1, true, "hpexpireat")
}

fn expire(args: &[Bytes], unit_ms: i64, absolute: bool, name: &'static str) -> Parsed {
    let when = end(&args[2], unit_ms, absolute, name)?;
    let (condition, fields) = condition_and_fields(&args[3..])?;
    edit(args, HashEdit::Expire { fields, when, condition })
}

pub(crate) fn hpersist(args: &[Bytes]) -> Parsed {
    edit(args, HashEdit::Persist { fields: fields_alone(&args[2..])? })
}

pub(crate) fn httl(args: &[Bytes]) -> Parsed {
    ends(args, true, false)
}

pub(crate) fn hpttl(args: &[Bytes]) -> Parsed {
    ends(args, false, false)
}

pub(crate) fn hexpiretime(args: &[Bytes]) -> Parsed {
    ends(args, true, true)
}

pub(crate) fn hpexpiretime(args: &[Bytes]) -> Parsed {
    ends(args, false, true)
}

fn ends(args: &[Bytes], seconds: bool, absolute: bool) -> Parsed {
    query(args, HashQuery::Ends { fields: fields_alone(&args[2..])?, seconds, absolute })
}

pub(crate) fn himport_prepare(args: &[Bytes]) -> Parsed {
    let fields = args[3..].to_vec();
    let mut sorted: Vec<&Bytes> = fields.iter().collect();
    sorted.sort_unstable();
    if sorted.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err(Refused::from("ERR duplicate field name in fieldset"));
    }
    fieldset(FieldsetCall::Prepare(args[2].clone(), fields))
}

pub(crate) fn himport_discard(args: &[Bytes]) -> Parsed {
    fieldset(FieldsetCall::Discard(args[2].clone()))
}

pub(crate) fn himport_discardall(_: &[Bytes]) -> Parsed {
    fieldset(FieldsetCall::DiscardAll)
}

fn fieldset(call: FieldsetCall) -> Parsed {
    Ok(Request::Control(Control::Fieldset(call)))
}

pub(crate) fn himport_set(args: &[Bytes]) -> Parsed {
    let (key, fieldset, values) = (args[2].clone(), args[3].clone(), args[4..].to_vec());
    Ok(Request::Control(Control::Import(Import { key, fieldset, values })))
}
