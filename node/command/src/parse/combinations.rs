//! The sorted set commands that take `numkeys` and a list of keys.

use super::scores::score_or;
use super::*;
use weir_stream::{
    Aggregate, Combination, Command, Query, ScoreEnd, SetOperation, SortedSetEdit, SortedSetQuery,
};

/// Parses `numkeys key [key ...]`. Returns the keys and the remaining arguments.
fn counted<'a>(args: &'a [Bytes], name: &'static str) -> Parsed<(&'a [Bytes], &'a [Bytes])> {
    let count = int(&args[0])?;
    if count < 1 {
        return Err(Refused::from(format!("ERR at least 1 input key is needed for '{name}' command")));
    }
    counted_keys(args)
}

/// Parses the options after the keys. Also returns whether WITHSCORES was given.
fn combination(
    operation: SetOperation,
    keys: usize,
    options: &[Bytes],
    may_show: bool,
) -> Parsed<(Combination, bool)> {
    let mut how = Combination { operation, weights: Vec::new(), aggregate: Aggregate::Sum };
    let mut with_scores = false;
    let may_weigh = operation != SetOperation::Difference;
    let mut rest = options;
    while let [option, behind @ ..] = rest {
        rest = match option {
            _ if may_weigh && is(option, "WEIGHTS") && behind.len() >= keys => {
                let weight = |arg: &Bytes| score_or(arg, "ERR weight value is not a float");
                how.weights = behind[..keys].iter().map(weight).collect::<Parsed<_>>()?;
                &behind[keys..]
            }
            _ if may_weigh && is(option, "AGGREGATE") && !behind.is_empty() => {
                how.aggregate = match &behind[0] {
                    name if is(name, "SUM") => Aggregate::Sum,
                    name if is(name, "MIN") => Aggregate::Min,
                    name if is(name, "MAX") => Aggregate::Max,
                    name if is(name, "COUNT") => Aggregate::Count,
                    _ => return Err(Refused::from(SYNTAX)),
                };
                &behind[1..]
            }
            _ if may_show && is(option, "WITHSCORES") => {
                with_scores = true;
                behind
            }
            _ => return Err(Refused::from(SYNTAX)),
        };
    }
    Ok((how, with_scores))
}

fn show(args: &[Bytes], name: &'static str, operation: SetOperation) -> Parsed {
    let (keys, options) = counted(&args[1..], name)?;
    let (combination, with_scores) = combination(operation, keys.len(), options, true)?;
    let query = SortedSetQuery::Combined { combination, with_scores };
    Ok(Request::read(Query::SortedSets { keys: keys.to_vec(), query }))
}

fn store(args: &[Bytes], name: &'static str, operation: SetOperation) -> Parsed {
    let (from, options) = counted(&args[2..], name)?;
    let (combination, _) = combination(operation, from.len(), options, false)?;
    let keys = std::iter::once(&args[1]).chain(from).cloned().collect();
    Ok(Request::write(Command::EditSortedSet { keys, edit: SortedSetEdit::StoreCombined(combination) }))
}

pub(crate) fn zunion(args: &[Bytes]) -> Parsed {
    show(args, "zunion", SetOperation::Union)
}

pub(crate) fn zinter(args: &[Bytes]) -> Parsed {
    show(args, "zinter", SetOperation::Intersection)
}

pub(crate) fn zdiff(args: &[Bytes]) -> Parsed {
    show(args, "zdiff", SetOperation::Difference)
}

pub(crate) fn zunionstore(args: &[Bytes]) -> Parsed {
    store(args, "zunionstore", SetOperation::Union)
}

pub(crate) fn zinterstore(args: &[Bytes]) -> Parsed {
    store(args, "zinterstore", SetOperation::Intersection)
}

pub(crate) fn zdiffstore(args: &[Bytes]) -> Parsed {
    store(args, "zdiffstore", SetOperation::Difference)
}

pub(crate) fn zintercard(args: &[Bytes]) -> Parsed {
    let (keys, mut rest) = counted(&args[1..], "zintercard")?;
    let mut limit = 0;
    while let [option, behind @ ..] = rest {
        let [value, behind @ ..] = behind else { return Err(Refused::from(SYNTAX)) };
        if !is(option, "LIMIT") {
            return Err(Refused::from(SYNTAX));
        }
        const NEGATIVE: &str = "ERR LIMIT can't be negative";
        limit = u64::try_from(int_or(value, NEGATIVE)?).map_err(|_| Refused::from(NEGATIVE))?;
        rest = behind;
    }
    let query = SortedSetQuery::IntersectionLength { limit };
    Ok(Request::read(Query::SortedSets { keys: keys.to_vec(), query }))
}

// The commands that pop from the first key that has members.

fn pop(keys: &[Bytes], edit: SortedSetEdit, block: Option<Block>) -> Parsed {
    Ok(Request::Write(Command::EditSortedSet { keys: keys.to_vec(), edit }, block))
}

pub(crate) fn zmpop(args: &[Bytes]) -> Parsed {
    let (keys, edit) = pop_first(&args[1..])?;
    pop(keys, edit, None)
}

pub(crate) fn bzmpop(args: &[Bytes]) -> Parsed {
    let (keys, edit) = pop_first(&args[2..])?;
    pop(keys, edit, Some(timeout_s(&args[1])?))
}

pub(crate) fn bzpopmin(args: &[Bytes]) -> Parsed {
    blocking_pop(args, ScoreEnd::Min)
}

pub(crate) fn bzpopmax(args: &[Bytes]) -> Parsed {
    blocking_pop(args, ScoreEnd::Max)
}

fn blocking_pop(args: &[Bytes], end: ScoreEnd) -> Parsed {
    let last = args.len() - 1;
    pop(&args[1..last], SortedSetEdit::PopFirst { end, count: None }, Some(timeout_s(&args[last])?))
}

/// `numkeys key [key ...] MIN|MAX [COUNT count]`
fn pop_first(args: &[Bytes]) -> Parsed<(&[Bytes], SortedSetEdit)> {
    let (keys, rest) = counted_keys(args)?;
    let [end, options @ ..] = rest else { return Err(Refused::from(SYNTAX)) };
    let end = match end {
        _ if is(end, "MIN") => ScoreEnd::Min,
        _ if is(end, "MAX") => ScoreEnd::Max,
        _ => return Err(Refused::from(SYNTAX)),
    };
    let (count, more) = match options {
        [] => (1, options),
        [option, count, more @ ..] if is(option, "COUNT") => {
            let count = weir_resp::parse_i64(count).and_then(|count| u64::try_from(count).ok());
            let count = count.filter(|count| *count > 0);
            (count.ok_or_else(|| Refused::from("ERR count should be greater than 0"))?, more)
        }
        _ => return Err(Refused::from(SYNTAX)),
    };
    match more {
        [] => Ok((keys, SortedSetEdit::PopFirst { end, count: Some(count) })),
        _ => Err(Refused::from(SYNTAX)),
    }
}
