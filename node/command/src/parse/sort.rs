//! SORT.

use super::*;
use weir_stream::{Command, Database, Query, Slot, Sort, key_slot};

pub(crate) fn sort(args: &[Bytes]) -> Parsed {
    Ok(request(args, options(args, true, Some(key_slot(&args[1])))?))
}

pub(crate) fn sort_ro(args: &[Bytes]) -> Parsed {
    Ok(request(args, options(args, false, Some(key_slot(&args[1])))?))
}

/// SORT in a database that one shard holds, where patterns may name any key.
pub(crate) fn in_whole_database(args: &[Bytes], may_store: bool, database: Database) -> Parsed {
    let (sort, to) = options(args, may_store, None)?;
    let whole = sort.has_patterns();
    Ok(match request(args, (sort, to)) {
        Request::Write(command, _) if whole => Request::write(command.in_whole_database(database)),
        Request::Read(query, _) if whole => Request::read(query.in_whole_database(database)),
        request => request,
    })
}

fn request(args: &[Bytes], (sort, to): (Sort, Option<Bytes>)) -> Request {
    let key = args[1].clone();
    match to {
        Some(to) => Request::write(Command::Sort { from: key, to, sort }),
        None => Request::read(Query::Sort { key, sort }),
    }
}

/// Also returns the key of STORE. With `slot`, the patterns must stay within it.
fn options(args: &[Bytes], may_store: bool, slot: Option<Slot>) -> Parsed<(Sort, Option<Bytes>)> {
    let (mut sort, mut to) = (Sort::default(), None);
    let is_local = |pattern: &[u8]| slot.is_none() || slot_of_pattern(pattern) == slot;
    let mut rest = &args[2..];
    loop {
        rest = match rest {
            [] => return Ok((sort, to)),
            [word, rest @ ..] if is(word, "ASC") || is(word, "DESC") => {
                sort.descending = is(word, "DESC");
                rest
            }
            [word, rest @ ..] if is(word, "ALPHA") => {
                sort.alpha = true;
                rest
            }
            [word, offset, count, rest @ ..] if is(word, "LIMIT") => {
                sort.offset = not_negative(int(offset)?);
                sort.count = u64::try_from(int(count)?).ok();
                rest
            }
            [word, key, rest @ ..] if is(word, "STORE") && may_store => {
                to = Some(key.clone());
                rest
            }
            [word, pattern, rest @ ..] if is(word, "BY") => {
                if !pattern.contains(&b'*') {
                    sort.unsorted = true;
                } else if is_local(pattern) {
                    sort.by = Some(pattern.clone());
                } else {
                    return Err(elsewhere("BY"));
                }
                rest
            }
            [word, pattern, rest @ ..] if is(word, "GET") => {
                if &pattern[..] != b"#" && !is_local(pattern) {
                    return Err(elsewhere("GET"));
                }
                sort.get.push(pattern.clone());
                rest
            }
            _ => return Err(Refused::from(SYNTAX)),
        }
    }
}

fn elsewhere(option: &str) -> Refused {
    Refused::from(format!(
        "ERR {option} option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots."
    ))
}

/// Returns the slot of the keys that the pattern can name, if they all have the same one.
fn slot_of_pattern(pattern: &[u8]) -> Option<Slot> {
    let star = pattern.iter().position(|byte| *byte == b'*');
    let tag = pattern.iter().position(|byte| *byte == b'{').and_then(|from| {
        let len = pattern[from + 1..].iter().position(|byte| *byte == b'}')?;
        (len > 0).then_some(from + 1 + len)
    });
    star.is_none_or(|star| tag.is_some_and(|end| end < star)).then(|| key_slot(pattern))
}
