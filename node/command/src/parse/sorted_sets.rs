//! The commands on a single sorted set. Those on several are in `combinations.rs`.

use super::scores::{member_bound, score, score_bound};
use super::sets::draws;
use super::*;
use weir_stream::{AddOnly, Command, MemberRange, Query, ScoreEnd, SortedSetEdit, SortedSetQuery, Span};

fn edit(args: &[Bytes], edit: SortedSetEdit) -> Parsed {
    Ok(Request::write(Command::EditSortedSet { keys: vec![args[1].clone()], edit }))
}

fn query(args: &[Bytes], query: SortedSetQuery) -> Parsed {
    Ok(Request::read(Query::SortedSets { keys: vec![args[1].clone()], query }))
}

pub(crate) fn zadd(args: &[Bytes]) -> Parsed {
    add(args, false)
}

/// As in Redis, ZINCRBY also recognizes the options of ZADD, but one of them leaves too few arguments.
pub(crate) fn zincrby(args: &[Bytes]) -> Parsed {
    add(args, true)
}

fn add(args: &[Bytes], mut incr: bool) -> Parsed {
    let (mut nx, mut xx, mut gt, mut lt, mut ch) = (false, false, false, false, false);
    let mut at = 2;
    while let Some(option) = args.get(at) {
        match option {
            _ if is(option, "NX") => nx = true,
            _ if is(option, "XX") => xx = true,
            _ if is(option, "GT") => gt = true,
            _ if is(option, "LT") => lt = true,
            _ if is(option, "CH") => ch = true,
            _ if is(option, "INCR") => incr = true,
            _ => break,
        }
        at += 1;
    }
    let pairs = &args[at..];
    if pairs.is_empty() || !pairs.len().is_multiple_of(2) {
        return Err(Refused::from(SYNTAX));
    }
    if nx && xx {
        return Err(Refused::from("ERR XX and NX options at the same time are not compatible"));
    }
    if (nx && (gt || lt)) || (gt && lt) {
        return Err(Refused::from("ERR GT, LT, and/or NX options at the same time are not compatible"));
    }
    if incr && pairs.len() > 2 {
        return Err(Refused::from("ERR INCR option supports a single increment-element pair"));
    }
    let only = AddOnly { present: (nx || xx).then_some(xx), rising: (gt || lt).then_some(gt) };
    if incr {
        return edit(
            args,
            SortedSetEdit::Increment { by: score(&pairs[0])?, member: pairs[1].clone(), only },
        );
    }
    let member = |pair: &[Bytes]| Ok((score(&pair[0])?, pair[1].clone()));
    let members = pairs.chunks(2).map(member).collect::<Parsed<_>>()?;
    edit(args, SortedSetEdit::Add { members, only, tells_changed: ch })
}

pub(crate) fn zrem(args: &[Bytes]) -> Parsed {
    edit(args, SortedSetEdit::Remove { members: args[2..].to_vec() })
}

pub(crate) fn zcard(args: &[Bytes]) -> Parsed {
    query(args, SortedSetQuery::Length)
}

pub(crate) fn zscore(args: &[Bytes]) -> Parsed {
    query(args, SortedSetQuery::Score { member: args[2].clone() })
}

pub(crate) fn zmscore(args: &[Bytes]) -> Parsed {
    query(args, SortedSetQuery::Scores { members: args[2..].to_vec() })
}

pub(crate) fn zrank(args: &[Bytes]) -> Parsed {
    rank(args, "zrank", false)
}

pub(crate) fn zrevrank(args: &[Bytes]) -> Parsed {
    rank(args, "zrevrank", true)
}

fn rank(args: &[Bytes], name: &'static str, reverse: bool) -> Parsed {
    let with_score = match &args[3..] {
        [] => false,
        [option] if is(option, "WITHSCORE") => true,
        [_] => return Err(Refused::from(SYNTAX)),
        _ => return Err(crate::errors::wrong_arity(name)),
    };
    query(args, SortedSetQuery::Rank { member: args[2].clone(), reverse, with_score })
}

// Ranges. The bounds are given in the direction of the scan, so a reverse range has its highest bound first.

fn ranks(args: &[Bytes]) -> Parsed<Span> {
    Ok(Span::Ranks(int(&args[0])?, int(&args[1])?))
}

fn scores(args: &[Bytes]) -> Parsed<Span> {
    Ok(Span::Scores(score_bound(&args[0])?, score_bound(&args[1])?))
}

fn members(args: &[Bytes]) -> Parsed<Span> {
    Ok(Span::Members(member_bound(&args[0])?, member_bound(&args[1])?))
}

pub(crate) fn zcount(args: &[Bytes]) -> Parsed {
    query(args, SortedSetQuery::Count(scores(&args[2..])?))
}

pub(crate) fn zlexcount(args: &[Bytes]) -> Parsed {
    query(args, SortedSetQuery::Count(members(&args[2..])?))
}

pub(crate) fn zremrangebyrank(args: &[Bytes]) -> Parsed {
    edit(args, SortedSetEdit::RemoveSpan(ranks(&args[2..])?))
}

pub(crate) fn zremrangebyscore(args: &[Bytes]) -> Parsed {
    edit(args, SortedSetEdit::RemoveSpan(scores(&args[2..])?))
}

pub(crate) fn zremrangebylex(args: &[Bytes]) -> Parsed {
    edit(args, SortedSetEdit::RemoveSpan(members(&args[2..])?))
}

/// What the bounds of a range refer to.
#[derive(Clone, Copy, PartialEq)]
enum By {
    Rank,
    Score,
    Member,
}

/// Parses `first last [options]`. The caller passes what the command's name implies, and options decide the rest.
/// Also returns whether WITHSCORES was given.
fn range(
    args: &[Bytes],
    by: Option<By>,
    reverse: Option<bool>,
    may_show: bool,
) -> Parsed<(MemberRange, bool)> {
    let (mut given_by, mut given_reverse, mut with_scores, mut limit) = (by, reverse, false, None);
    let mut at = 2;
    while let Some(option) = args.get(at) {
        match option {
            _ if may_show && is(option, "WITHSCORES") => with_scores = true,
            _ if is(option, "LIMIT") && args.len() > at + 2 => {
                limit = Some((int(&args[at + 1])?, int(&args[at + 2])?));
                at += 2;
            }
            _ if given_reverse.is_none() && is(option, "REV") => given_reverse = Some(true),
            _ if given_by.is_none() && is(option, "BYLEX") => given_by = Some(By::Member),
            _ if given_by.is_none() && is(option, "BYSCORE") => given_by = Some(By::Score),
            _ => return Err(Refused::from(SYNTAX)),
        }
        at += 1;
    }
    let (by, reverse) = (given_by.unwrap_or(By::Rank), given_reverse.unwrap_or(false));
    if by == By::Rank && limit.is_some_and(|(_, limit)| limit != -1) {
        return Err(Refused::from(
            "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
        ));
    }
    if by == By::Member && with_scores {
        return Err(Refused::from("ERR syntax error, WITHSCORES not supported in combination with BYLEX"));
    }
    let mut bounds = [args[0].clone(), args[1].clone()];
    if reverse && by != By::Rank {
        bounds.reverse();
    }
    let span = match by {
        By::Rank => ranks(&bounds)?,
        By::Score => scores(&bounds)?,
        By::Member => members(&bounds)?,
    };
    let (skip, limit) = match limit {
        None => (0, None),
        Some(_) if by == By::Rank => (0, None),
        Some((skip, _)) if skip < 0 => (0, Some(0)),
        Some((skip, limit)) => (skip as u64, u64::try_from(limit).ok()),
    };
    Ok((MemberRange { span, reverse, skip, limit }, with_scores))
}

fn show(args: &[Bytes], by: Option<By>, reverse: Option<bool>) -> Parsed {
    let (range, with_scores) = range(&args[2..], by, reverse, true)?;
    query(args, SortedSetQuery::Range { range, with_scores })
}

pub(crate) fn zrange(args: &[Bytes]) -> Parsed {
    show(args, None, None)
}

pub(crate) fn zrevrange(args: &[Bytes]) -> Parsed {
    show(args, Some(By::Rank), Some(true))
}

pub(crate) fn zrangebyscore(args: &[Bytes]) -> Parsed {
    show(args, Some(By::Score), Some(false))
}

pub(crate) fn zrevrangebyscore(args: &[Bytes]) -> Parsed {
    show(args, Some(By::Score), Some(true))
}

pub(crate) fn zrangebylex(args: &[Bytes]) -> Parsed {
    show(args, Some(By::Member), Some(false))
}

pub(crate) fn zrevrangebylex(args: &[Bytes]) -> Parsed {
    show(args, Some(By::Member), Some(true))
}

pub(crate) fn zrangestore(args: &[Bytes]) -> Parsed {
    let (range, _) = range(&args[3..], None, None, false)?;
    let edit = SortedSetEdit::StoreRange(range);
    Ok(Request::write(Command::EditSortedSet { keys: args[1..3].to_vec(), edit }))
}

// Commands that pop members.

pub(crate) fn zpopmin(args: &[Bytes]) -> Parsed {
    pop(args, ScoreEnd::Min)
}

pub(crate) fn zpopmax(args: &[Bytes]) -> Parsed {
    pop(args, ScoreEnd::Max)
}

fn pop(args: &[Bytes], end: ScoreEnd) -> Parsed {
    const OUT_OF_RANGE: &str = "ERR value is out of range, must be positive";
    let count = match &args[2..] {
        [] => None,
        [count] => {
            Some(u64::try_from(int_or(count, OUT_OF_RANGE)?).map_err(|_| Refused::from(OUT_OF_RANGE))?)
        }
        _ => return Err(Refused::from(SYNTAX)),
    };
    edit(args, SortedSetEdit::Pop { end, count })
}

// Commands that sample or scan.

pub(crate) fn zrandmember(args: &[Bytes]) -> Parsed {
    let count = args.get(2).map(|count| int(count)).transpose()?;
    let with_scores = match args.get(3..) {
        None | Some([]) => false,
        Some([option]) if is(option, "WITHSCORES") => true,
        Some(_) => return draws(&args[2]).and(Err(Refused::from(SYNTAX))),
    };
    if with_scores && count.is_some_and(|count| count != i64::MIN && count.abs() > i64::MAX / 2) {
        return Err(Refused::from("ERR value is out of range"));
    }
    let count = args.get(2).map(|count| draws(count)).transpose()?;
    query(args, SortedSetQuery::Draw { count, with_scores })
}

pub(crate) fn zscan(args: &[Bytes]) -> Parsed {
    let MemberScan { cursor, count, pattern } = member_scan(args)?;
    query(args, SortedSetQuery::Scan { cursor, count, pattern })
}
