//! Lists.

use super::*;
use weir_stream::{Command, End, ListEdit, ListQuery, Query};

fn edit(keys: &[Bytes], edit: ListEdit, block: Option<Block>) -> Parsed {
    Ok(Request::Write(Command::EditList { keys: keys.to_vec(), edit }, block))
}

/// LEFT or RIGHT.
fn end(arg: &[u8]) -> Parsed<End> {
    match arg {
        _ if is(arg, "LEFT") => Ok(End::Left),
        _ if is(arg, "RIGHT") => Ok(End::Right),
        _ => Err(Refused::from(SYNTAX)),
    }
}

/// A number of at least one.
fn positive(arg: &[u8], otherwise: &'static str) -> Parsed<u64> {
    let number = weir_resp::parse_i64(arg).and_then(|number| u64::try_from(number).ok());
    number.filter(|number| *number > 0).ok_or_else(|| Refused::from(otherwise))
}

const NO_COUNT: &str = "ERR count should be greater than 0";

pub(crate) fn lpush(args: &[Bytes]) -> Parsed {
    push(args, End::Left, false)
}

pub(crate) fn rpush(args: &[Bytes]) -> Parsed {
    push(args, End::Right, false)
}

pub(crate) fn lpushx(args: &[Bytes]) -> Parsed {
    push(args, End::Left, true)
}

pub(crate) fn rpushx(args: &[Bytes]) -> Parsed {
    push(args, End::Right, true)
}

fn push(args: &[Bytes], end: End, only_if_present: bool) -> Parsed {
    edit(&args[1..2], ListEdit::Push { end, elements: args[2..].to_vec(), only_if_present }, None)
}

pub(crate) fn lpop(args: &[Bytes]) -> Parsed {
    pop(args, End::Left)
}

pub(crate) fn rpop(args: &[Bytes]) -> Parsed {
    pop(args, End::Right)
}

fn pop(args: &[Bytes], end: End) -> Parsed {
    let count = match &args[2..] {
        [] => None,
        [count] => {
            let count = weir_resp::parse_i64(count).and_then(|count| u64::try_from(count).ok());
            Some(count.ok_or_else(|| Refused::from("ERR value is out of range, must be positive"))?)
        }
        _ => return Err(wrong_arity(&text(&args[0]).to_ascii_lowercase())),
    };
    edit(&args[1..2], ListEdit::Pop { end, count }, None)
}

pub(crate) fn blpop(args: &[Bytes]) -> Parsed {
    blocking_pop(args, End::Left)
}

pub(crate) fn brpop(args: &[Bytes]) -> Parsed {
    blocking_pop(args, End::Right)
}

fn blocking_pop(args: &[Bytes], end: End) -> Parsed {
    let last = args.len() - 1;
    edit(&args[1..last], ListEdit::PopAny { end, count: None }, Some(timeout_s(&args[last])?))
}

pub(crate) fn lmpop(args: &[Bytes]) -> Parsed {
    let (keys, pop) = pop_any(&args[1..])?;
    edit(keys, pop, None)
}

pub(crate) fn blmpop(args: &[Bytes]) -> Parsed {
    let (keys, pop) = pop_any(&args[2..])?;
    edit(keys, pop, Some(timeout_s(&args[1])?))
}

/// `numkeys key [key ...] LEFT|RIGHT [COUNT count]`
fn pop_any(args: &[Bytes]) -> Parsed<(&[Bytes], ListEdit)> {
    let (keys, rest) = counted_keys(args)?;
    let [from, options @ ..] = rest else { return Err(Refused::from(SYNTAX)) };
    let end = end(from)?;
    let count = match options {
        [] => 1,
        [word, count, more @ ..] if is(word, "COUNT") => match (positive(count, NO_COUNT)?, more) {
            (count, []) => count,
            _ => return Err(Refused::from(SYNTAX)),
        },
        _ => return Err(Refused::from(SYNTAX)),
    };
    Ok((keys, ListEdit::PopAny { end, count: Some(count) }))
}

pub(crate) fn lmove(args: &[Bytes]) -> Parsed {
    edit(&args[1..3], ListEdit::Move { from: end(&args[3])?, to: end(&args[4])? }, None)
}

pub(crate) fn blmove(args: &[Bytes]) -> Parsed {
    let ends = ListEdit::Move { from: end(&args[3])?, to: end(&args[4])? };
    edit(&args[1..3], ends, Some(timeout_s(&args[5])?))
}

pub(crate) fn rpoplpush(args: &[Bytes]) -> Parsed {
    edit(&args[1..3], ListEdit::Move { from: End::Right, to: End::Left }, None)
}

pub(crate) fn brpoplpush(args: &[Bytes]) -> Parsed {
    edit(&args[1..3], ListEdit::Move { from: End::Right, to: End::Left }, Some(timeout_s(&args[3])?))
}

pub(crate) fn lmovem(args: &[Bytes]) -> Parsed {
    let ends = (end(&args[3])?, end(&args[4])?);
    edit(&args[1..3], move_many(ends, &args[5..])?, None)
}

pub(crate) fn blmovem(args: &[Bytes]) -> Parsed {
    let ends = (end(&args[3])?, end(&args[4])?);
    let block = timeout_s(&args[5])?;
    edit(&args[1..3], move_many(ends, &args[6..])?, Some(block))
}

/// `[COUNT count|EXACTLY count OBO|BULK]`
fn move_many((from, to): (End, End), options: &[Bytes]) -> Parsed<ListEdit> {
    let (count, exactly, one_by_one) = match options {
        [] => (1, false, true),
        [word, count, order] if is(word, "COUNT") || is(word, "EXACTLY") => {
            let count = positive(count, NO_COUNT)?;
            if !is(order, "OBO") && !is(order, "BULK") {
                return Err(Refused::from(SYNTAX));
            }
            (count, is(word, "EXACTLY"), is(order, "OBO"))
        }
        _ => return Err(Refused::from(SYNTAX)),
    };
    Ok(ListEdit::MoveMany { from, to, count, exactly, one_by_one })
}

/// Parses an integer that can be negated, which excludes `i64::MIN`.
fn reversible(arg: &[u8]) -> Parsed<i64> {
    let out = "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807";
    int(arg).and_then(|n| if n == i64::MIN { Err(Refused::from(out)) } else { Ok(n) })
}

pub(crate) fn lset(args: &[Bytes]) -> Parsed {
    edit(&args[1..2], ListEdit::Set { index: int(&args[2])?, element: args[3].clone() }, None)
}

pub(crate) fn linsert(args: &[Bytes]) -> Parsed {
    let before = match &args[2] {
        place if is(place, "BEFORE") => true,
        place if is(place, "AFTER") => false,
        _ => return Err(Refused::from(SYNTAX)),
    };
    let (pivot, element) = (args[3].clone(), args[4].clone());
    edit(&args[1..2], ListEdit::Insert { before, pivot, element }, None)
}

pub(crate) fn lrem(args: &[Bytes]) -> Parsed {
    edit(&args[1..2], ListEdit::Remove { count: reversible(&args[2])?, element: args[3].clone() }, None)
}

pub(crate) fn ltrim(args: &[Bytes]) -> Parsed {
    edit(&args[1..2], ListEdit::Trim { start: int(&args[2])?, end: int(&args[3])? }, None)
}

fn look(args: &[Bytes], query: ListQuery) -> Parsed {
    Ok(Request::read(Query::List { key: args[1].clone(), query }))
}

pub(crate) fn lrange(args: &[Bytes]) -> Parsed {
    look(args, ListQuery::Range { start: int(&args[2])?, end: int(&args[3])? })
}

pub(crate) fn llen(args: &[Bytes]) -> Parsed {
    look(args, ListQuery::Length)
}

pub(crate) fn lindex(args: &[Bytes]) -> Parsed {
    look(args, ListQuery::Index { index: int(&args[2])? })
}

pub(crate) fn lpos(args: &[Bytes]) -> Parsed {
    let (mut rank, mut count, mut compared_max) = (1, None, 0);
    for option in args[3..].chunks(2) {
        let [word, value] = option else { return Err(Refused::from(SYNTAX)) };
        let natural = |otherwise: &'static str| {
            let number = weir_resp::parse_i64(value).and_then(|number| u64::try_from(number).ok());
            number.ok_or_else(|| Refused::from(otherwise))
        };
        if is(word, "RANK") {
            rank = reversible(value)?;
            if rank == 0 {
                return Err(Refused::from(
                    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
                     negative to start from the end of the list",
                ));
            }
        } else if is(word, "COUNT") {
            count = Some(natural("ERR COUNT can't be negative")?);
        } else if is(word, "MAXLEN") {
            compared_max = natural("ERR MAXLEN can't be negative")?;
        } else {
            return Err(Refused::from(SYNTAX));
        }
    }
    look(args, ListQuery::Position { element: args[2].clone(), rank, count, compared_max })
}
