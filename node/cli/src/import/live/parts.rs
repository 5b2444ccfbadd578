//! Divides a command that is too large for one log entry.

use super::rewrite::{describe, is};
use super::sync::out_of_sync;
use anyhow::Result;
use bytes::Bytes;
use std::collections::VecDeque;

/// A larger command or transaction is applied in parts.
pub(super) const ATOMIC_ARGS_MAX: usize = 256 << 10;
pub(super) const ATOMIC_BYTES_MAX: usize = 64 << 20;
/// A part ends at either size.
const PART_ARGS: usize = 8 << 10;
const PART_BYTES: usize = 4 << 20;
/// The largest command that is sent undivided. It leaves room for others within the limits of one request.
const WHOLE_ARGS_MAX: usize = 512 << 10;
const WHOLE_BYTES_MAX: usize = 510 << 20;

pub(super) fn is_too_large(args: &[Bytes]) -> bool {
    args.len() > ATOMIC_ARGS_MAX || size(args) > ATOMIC_BYTES_MAX
}

/// Returns commands that together have the effect of `args`.
pub(super) fn divide(mut args: Vec<Bytes>) -> Result<VecDeque<Vec<Bytes>>> {
    // Redis replicates it only if it took effect.
    if is(&args[0], "MSETNX") {
        args[0] = "MSET".into();
    }
    let Some((start, width)) = items_of(&args).filter(|(start, _)| *start < args.len()) else {
        return match args.len() <= WHOLE_ARGS_MAX && size(&args) <= WHOLE_BYTES_MAX {
            true => Ok([args].into()),
            false => Err(out_of_sync(format!("{} is too large to repeat", describe(&args)))),
        };
    };
    let (mut parts, mut bytes) = (VecDeque::<Vec<Bytes>>::new(), 0);
    for item in args[start..].chunks(width) {
        match parts.back_mut() {
            Some(part) if part.len() < PART_ARGS && bytes < PART_BYTES => part.extend_from_slice(item),
            _ => {
                parts.push_back([&args[..start], item].concat());
                bytes = 0;
            }
        }
        bytes += size(item);
    }
    Ok(parts)
}

/// For a command that ends with items that it handles one by one: where they start, and the arguments of each.
fn items_of(args: &[Bytes]) -> Option<(usize, usize)> {
    Some(match &args[0].to_ascii_uppercase()[..] {
        b"DEL" | b"UNLINK" => (1, 1),
        b"MSET" => (1, 2),
        b"SADD" | b"SREM" | b"HDEL" | b"ZREM" | b"XDEL" | b"LPUSH" | b"RPUSH" | b"LPUSHX" | b"RPUSHX" => {
            (2, 1)
        }
        b"HSET" | b"HMSET" => (2, 2),
        b"XACK" => (3, 1),
        b"ZADD" => {
            let is_option =
                |arg: &&Bytes| ["NX", "XX", "GT", "LT", "CH", "INCR"].iter().any(|word| is(arg, word));
            (2 + args.iter().skip(2).take_while(is_option).count(), 2)
        }
        _ => return None,
    })
}

fn size(args: &[Bytes]) -> usize {
    args.iter().map(Bytes::len).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import::live::sync::OutOfSync;

    #[test]
    fn each_part_has_the_options_and_whole_items_in_order() {
        let items: Vec<Bytes> = (0..WHOLE_ARGS_MAX).map(|number| number.to_string().into()).collect();
        let words = |text: &'static str| text.split(' ').map(Bytes::from).collect::<Vec<_>>();
        for (given, head, width) in
            [("lpush k", "lpush k", 1), ("ZADD k gt", "ZADD k gt", 2), ("MSETNX", "MSET", 2)]
        {
            let parts = divide([words(given), items.clone()].concat()).unwrap();
            let rests: Vec<_> =
                parts.iter().map(|part| part.strip_prefix(&words(head)[..]).unwrap()).collect();
            assert!(rests.iter().all(|rest| rest.len() <= PART_ARGS && rest.len() % width == 0), "{given}");
            assert!(rests.concat() == items, "{given}");
        }
        assert!(divide([words("XADD k 1-1"), items].concat()).unwrap_err().is::<OutOfSync>());
    }
}
