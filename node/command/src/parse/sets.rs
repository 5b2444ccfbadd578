//! Sets.

use super::*;
use weir_stream::{Combine, Command, Query, SetEdit, SetQuery};

/// The maximum number of members that SRANDMEMBER returns with repetitions. The size of the set does not limit such a
/// reply.
const DRAWS_MAX: i64 = 1_000_000;

fn edit(keys: &[Bytes], edit: SetEdit) -> Parsed {
    Ok(Request::write(Command::EditSet { keys: keys.to_vec(), edit }))
}

fn look(keys: &[Bytes], query: SetQuery) -> Parsed {
    Ok(Request::read(Query::Sets { keys: keys.to_vec(), query }))
}

pub(crate) fn sadd(args: &[Bytes]) -> Parsed {
    edit(&args[1..2], SetEdit::Add { members: args[2..].to_vec() })
}

pub(crate) fn srem(args: &[Bytes]) -> Parsed {
    edit(&args[1..2], SetEdit::Remove { members: args[2..].to_vec() })
}

pub(crate) fn spop(args: &[Bytes]) -> Parsed {
    let count = match &args[2..] {
        [] => None,
        [count] => Some(not_below_zero(count)?),
        _ => return Err(Refused::from(SYNTAX)),
    };
    edit(&args[1..2], SetEdit::Pop { count })
}

fn not_below_zero(arg: &[u8]) -> Parsed<u64> {
    let number = weir_resp::parse_i64(arg).and_then(|number| u64::try_from(number).ok());
    number.ok_or_else(|| Refused::from("ERR value is out of range, must be positive"))
}

pub(crate) fn smove(args: &[Bytes]) -> Parsed {
    edit(&args[1..3], SetEdit::Move { member: args[3].clone() })
}

pub(crate) fn sinterstore(args: &[Bytes]) -> Parsed {
    edit(&args[1..], SetEdit::Store { how: Combine::Intersect })
}

pub(crate) fn sunionstore(args: &[Bytes]) -> Parsed {
    edit(&args[1..], SetEdit::Store { how: Combine::Unite })
}

pub(crate) fn sdiffstore(args: &[Bytes]) -> Parsed {
    edit(&args[1..], SetEdit::Store { how: Combine::Subtract })
}

pub(crate) fn smembers(args: &[Bytes]) -> Parsed {
    look(&args[1..], SetQuery::Members)
}

pub(crate) fn scard(args: &[Bytes]) -> Parsed {
    look(&args[1..], SetQuery::Count)
}

pub(crate) fn sismember(args: &[Bytes]) -> Parsed {
    look(&args[1..2], SetQuery::Has { member: args[2].clone() })
}

pub(crate) fn smismember(args: &[Bytes]) -> Parsed {
    look(&args[1..2], SetQuery::HasEach { members: args[2..].to_vec() })
}

/// Parses the number of random members to return. A negative number allows repetitions.
pub(super) fn draws(arg: &[u8]) -> Parsed<i64> {
    match int(arg)? {
        i64::MIN => {
            let text =
                format!("ERR value is out of range, value must between {} and {}", -i64::MAX, i64::MAX);
            Err(Refused::from(text))
        }
        count if count < -DRAWS_MAX => {
            Err(Refused::from(format!("ERR up to {DRAWS_MAX} members can be drawn")))
        }
        count => Ok(count),
    }
}

pub(crate) fn srandmember(args: &[Bytes]) -> Parsed {
    let count = match &args[2..] {
        [] => None,
        [count] => Some(draws(count)?),
        _ => return Err(Refused::from(SYNTAX)),
    };
    look(&args[1..2], SetQuery::Draw { count })
}

pub(crate) fn sinter(args: &[Bytes]) -> Parsed {
    look(&args[1..], SetQuery::Combined { how: Combine::Intersect })
}

pub(crate) fn sunion(args: &[Bytes]) -> Parsed {
    look(&args[1..], SetQuery::Combined { how: Combine::Unite })
}

pub(crate) fn sdiff(args: &[Bytes]) -> Parsed {
    look(&args[1..], SetQuery::Combined { how: Combine::Subtract })
}

pub(crate) fn sintercard(args: &[Bytes]) -> Parsed {
    count(args, Combine::Intersect)
}

pub(crate) fn sunioncard(args: &[Bytes]) -> Parsed {
    count(args, Combine::Unite)
}

pub(crate) fn sdiffcard(args: &[Bytes]) -> Parsed {
    count(args, Combine::Subtract)
}

fn count(args: &[Bytes], how: Combine) -> Parsed {
    let keys = int_or(&args[1], "ERR numkeys should be greater than 0")?;
    let keys = match usize::try_from(keys) {
        Ok(1..) => keys as usize,
        _ => return Err(Refused::from("ERR numkeys should be greater than 0")),
    };
    let Some((keys, mut options)) = args[2..].split_at_checked(keys) else {
        return Err(Refused::from("ERR Number of keys can't be greater than number of args"));
    };
    let mut limit = None;
    loop {
        options = match options {
            [] => return look(keys, SetQuery::CombinedCount { how, limit }),
            // APPROX is only a hint, and the count is still exact.
            [word, rest @ ..] if is(word, "APPROX") && how == Combine::Unite => rest,
            [word, most, rest @ ..] if is(word, "LIMIT") => {
                const NEGATIVE: &str = "ERR LIMIT can't be negative";
                let most = u64::try_from(int_or(most, NEGATIVE)?).map_err(|_| Refused::from(NEGATIVE))?;
                // Zero is no limit.
                limit = (most > 0).then_some(most);
                rest
            }
            _ => return Err(Refused::from(SYNTAX)),
        };
    }
}

pub(crate) fn sscan(args: &[Bytes]) -> Parsed {
    let MemberScan { cursor, count, pattern } = member_scan(args)?;
    look(&args[1..2], SetQuery::Scan { cursor, count, pattern })
}
