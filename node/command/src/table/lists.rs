//! Rows of lists.

use super::KeyUse::{Delete, Insert, Read, Update};
use super::*;
use crate::parse::lists;

const LIST: &str = "list";

pub(super) const ROWS: &[Row] = &[
    row("blmove", 6, WRITE | DENYOOM | BLOCKING, TWO, Insert, lists::blmove).doc(
        LIST,
        "6.2.0",
        "O(1)",
        "Moves an element from one list to another and returns it. Blocks while the source is empty.",
        "source destination LEFT|RIGHT LEFT|RIGHT timeout",
    ),
    row("blmovem", -6, WRITE | DENYOOM | BLOCKING, TWO, Insert, lists::blmovem).doc(
        LIST,
        "8.10.0",
        "O(N), N being the elements moved",
        "Moves elements from one list to another and returns them. Blocks while the source has too few.",
        "source destination LEFT|RIGHT LEFT|RIGHT timeout [(COUNT count | EXACTLY count) OBO|BULK]",
    ),
    row(
        "blmpop",
        -5,
        WRITE | BLOCKING | MOVABLEKEYS,
        Keys::Counted { count: 2, target: false },
        Delete,
        lists::blmpop,
    )
    .doc(
        LIST,
        "7.0.0",
        "O(N+M), N being the keys, M the elements returned",
        "Pops elements from the first non-empty list. Blocks while all lists are empty.",
        "timeout numkeys key [key ...] LEFT|RIGHT [COUNT count]",
    ),
    row("blpop", -3, WRITE | BLOCKING, ALL_BUT_LAST, Delete, lists::blpop).doc(
        LIST,
        "2.0.0",
        "O(N), N being the keys",
        "Pops the head of the first non-empty list. Blocks while all lists are empty.",
        "key [key ...] timeout",
    ),
    row("brpop", -3, WRITE | BLOCKING, ALL_BUT_LAST, Delete, lists::brpop).doc(
        LIST,
        "2.0.0",
        "O(N), N being the keys",
        "Pops the tail of the first non-empty list. Blocks while all lists are empty.",
        "key [key ...] timeout",
    ),
    row("brpoplpush", 4, WRITE | DENYOOM | BLOCKING, TWO, Insert, lists::brpoplpush).doc(
        LIST,
        "2.2.0",
        "O(1)",
        "Moves the tail of one list to the head of another and returns it. Blocks while the source is empty.",
        "source destination timeout",
    ),
    row("lindex", 3, READONLY, ONE, Read, lists::lindex).doc(
        LIST,
        "1.0.0",
        "O(N), N being the distance from the nearer end",
        "Returns the list element at an index.",
        "key index",
    ),
    row("linsert", 5, WRITE | DENYOOM, ONE, Insert, lists::linsert).doc(
        LIST,
        "2.2.0",
        "O(N), N being the distance of the pivot from the head",
        "Adds an element to a list, next to the first occurrence of a pivot element.",
        "key BEFORE|AFTER pivot element",
    ),
    row("llen", 2, READONLY | FAST, ONE, Read, lists::llen).doc(
        LIST,
        "1.0.0",
        "O(1)",
        "Counts the elements of a list.",
        "key",
    ),
    row("lmove", 5, WRITE | DENYOOM, TWO, Insert, lists::lmove).doc(
        LIST,
        "6.2.0",
        "O(1)",
        "Moves an element from one list to another and returns it.",
        "source destination LEFT|RIGHT LEFT|RIGHT",
    ),
    row("lmovem", -5, WRITE | DENYOOM, TWO, Insert, lists::lmovem).doc(
        LIST,
        "8.10.0",
        "O(N), N being the elements moved",
        "Moves elements from one list to another and returns them.",
        "source destination LEFT|RIGHT LEFT|RIGHT [(COUNT count | EXACTLY count) OBO|BULK]",
    ),
    row("lmpop", -4, WRITE | MOVABLEKEYS, Keys::Counted { count: 1, target: false }, Delete, lists::lmpop)
        .doc(
            LIST,
            "7.0.0",
            "O(N+M), N being the keys, M the elements returned",
            "Pops elements from the first non-empty list.",
            "numkeys key [key ...] LEFT|RIGHT [COUNT count]",
        ),
    row("lpop", -2, WRITE | FAST, ONE, Delete, lists::lpop).doc(
        LIST,
        "1.0.0",
        "O(N), N being the elements returned",
        "Removes elements from the head of a list and returns them.",
        "key [count]",
    ),
    row("lpos", -3, READONLY, ONE, Read, lists::lpos).doc(
        LIST,
        "6.0.6",
        "O(N), N being the elements examined",
        "Finds the positions of an element in a list.",
        "key element [RANK rank] [COUNT num-matches] [MAXLEN len]",
    ),
    row("lpush", -3, WRITE | DENYOOM | FAST, ONE, Insert, lists::lpush).doc(
        LIST,
        "1.0.0",
        "O(1) for each element",
        "Adds elements to the head of a list and returns the new length.",
        "key element [element ...]",
    ),
    row("lpushx", -3, WRITE | DENYOOM | FAST, ONE, Insert, lists::lpushx).doc(
        LIST,
        "2.2.0",
        "O(1) for each element",
        "Adds elements to the head of a list, only if the list exists.",
        "key element [element ...]",
    ),
    row("lrange", 4, READONLY, ONE, Read, lists::lrange).doc(
        LIST,
        "1.0.0",
        "O(S+N), S being the distance from the head, N the elements returned",
        "Returns the list elements between two indexes.",
        "key start stop",
    ),
    row("lrem", 4, WRITE, ONE, Delete, lists::lrem).doc(
        LIST,
        "1.0.0",
        "O(N), N being the length",
        "Removes occurrences of an element from a list.",
        "key count element",
    ),
    row("lset", 4, WRITE | DENYOOM, ONE, Update, lists::lset).doc(
        LIST,
        "1.0.0",
        "O(N), N being the distance from the nearer end",
        "Replaces the list element at an index.",
        "key index element",
    ),
    row("ltrim", 4, WRITE, ONE, Delete, lists::ltrim).doc(
        LIST,
        "1.0.0",
        "O(N), N being the elements removed",
        "Keeps only the list elements between two indexes.",
        "key start stop",
    ),
    row("rpop", -2, WRITE | FAST, ONE, Delete, lists::rpop).doc(
        LIST,
        "1.0.0",
        "O(N), N being the elements returned",
        "Removes elements from the tail of a list and returns them.",
        "key [count]",
    ),
    row("rpoplpush", 3, WRITE | DENYOOM, TWO, Insert, lists::rpoplpush).doc(
        LIST,
        "1.2.0",
        "O(1)",
        "Moves the tail of one list to the head of another and returns it.",
        "source destination",
    ),
    row("rpush", -3, WRITE | DENYOOM | FAST, ONE, Insert, lists::rpush).doc(
        LIST,
        "1.0.0",
        "O(1) for each element",
        "Adds elements to the tail of a list and returns the new length.",
        "key element [element ...]",
    ),
    row("rpushx", -3, WRITE | DENYOOM | FAST, ONE, Insert, lists::rpushx).doc(
        LIST,
        "2.2.0",
        "O(1) for each element",
        "Adds elements to the tail of a list, only if the list exists.",
        "key element [element ...]",
    ),
];
