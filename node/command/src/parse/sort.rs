//! SORT.

use super::*;
use weir_stream::{Command, Query, Slot, Sort, key_slot};

pub(crate) fn sort(args: &[Bytes]) -> Parsed {
    let (sort, to) = options(args, true)?;
    let key = args[1].clone();
    Ok(match to {
        Some(to) => Request::write(Command::Sort { from: key, to, sort }),
        None => Request::read(Query::Sort { key, sort }),
    })
}

pub(crate) fn sort_ro(args: &[Bytes]) -> Parsed {
    let (sort, _) = options(args, false)?;
    Ok(Request::read(Query::Sort { key: args[1].clone(), sort }))
}

/// With the key of STORE.
fn options(args: &[Bytes], may_store: bool) -> Parsed<(Sort, Option<Bytes>)> {
    let (mut sort, mut to) = (Sort::default(), None);
    let here = Some(key_slot(&args[1]));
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
                } else if slot_of_pattern(pattern) == here {
                    sort.by = Some(pattern.clone());
                } else {
                    return Err(elsewhere("BY"));
                }
                rest
            }
            [word, pattern, rest @ ..] if is(word, "GET") => {
                if &pattern[..] != b"#" && slot_of_pattern(pattern) != here {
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

/// The slot of all keys that the pattern may name, if that is one.
fn slot_of_pattern(pattern: &[u8]) -> Option<Slot> {
    let star = pattern.iter().position(|byte| *byte == b'*');
    let tag = pattern.iter().position(|byte| *byte == b'{').and_then(|from| {
        let len = pattern[from + 1..].iter().position(|byte| *byte == b'}')?;
        (len > 0).then_some(from + 1 + len)
    });
    star.is_none_or(|star| tag.is_some_and(|end| end < star)).then(|| key_slot(pattern))
}
