//! Rows of sorted sets.

use super::KeyUse::{Delete, Overwrite, Read, Update};
use super::*;
use crate::parse::{combinations, sorted_sets};

const SORTED_SET: &str = "sorted-set";
/// The first argument is `numkeys`, and the keys follow it.
const COUNTED: Keys = Keys::Counted { count: 1, target: false };
/// A timeout, then `numkeys` and the keys.
const TIMED: Keys = Keys::Counted { count: 2, target: false };
/// A destination key, then `numkeys` and the source keys.
const COUNTED_TO: Keys = Keys::Counted { count: 2, target: true };

pub(super) const ROWS: &[Row] = &[
    row("bzmpop", -5, WRITE | BLOCKING | MOVABLEKEYS, TIMED, Delete, combinations::bzmpop).doc(
        SORTED_SET,
        "7.0.0",
        "O(K + M log N), K being the keys and M the members removed",
        "Pops members from the first non-empty sorted set. Blocks while all are empty.",
        "timeout numkeys key [key ...] MIN|MAX [COUNT count]",
    ),
    row("bzpopmax", -3, WRITE | BLOCKING | FAST, ALL_BUT_LAST, Delete, combinations::bzpopmax).doc(
        SORTED_SET,
        "5.0.0",
        "O(K + log N), K being the keys",
        "Pops the member with the highest score from the first non-empty sorted set. Blocks while all are empty.",
        "key [key ...] timeout",
    ),
    row("bzpopmin", -3, WRITE | BLOCKING | FAST, ALL_BUT_LAST, Delete, combinations::bzpopmin).doc(
        SORTED_SET,
        "5.0.0",
        "O(K + log N), K being the keys",
        "Pops the member with the lowest score from the first non-empty sorted set. Blocks while all are empty.",
        "key [key ...] timeout",
    ),
    row("zadd", -4, WRITE | DENYOOM | FAST, ONE, Update, sorted_sets::zadd).doc(
        SORTED_SET,
        "1.2.0",
        "O(log N) for each member",
        "Sets the scores of sorted set members, adding any that are missing, and returns how many are new.",
        "key [NX|XX] [GT|LT] [CH] [INCR] score member [score member ...]",
    ),
    row("zincrby", 4, WRITE | DENYOOM | FAST, ONE, Update, sorted_sets::zincrby).doc(
        SORTED_SET,
        "1.2.0",
        "O(log N)",
        "Adds to the score of a member, which is added if it is missing, and returns the new score.",
        "key increment member",
    ),
    row("zrem", -3, WRITE | FAST, ONE, Delete, sorted_sets::zrem).doc(
        SORTED_SET,
        "1.2.0",
        "O(log N) for each member",
        "Removes members from a sorted set and returns how many were removed.",
        "key member [member ...]",
    ),
    row("zcard", 2, READONLY | FAST, ONE, Read, sorted_sets::zcard).doc(
        SORTED_SET,
        "1.2.0",
        "O(1)",
        "Counts the members of a sorted set.",
        "key",
    ),
    row("zscan", -3, READONLY, ONE, Read, sorted_sets::zscan).doc(
        SORTED_SET,
        "2.8.0",
        "O(N) for each call, N being the members; a call returns at least a 64th of them",
        "Returns a page of a sorted set's members and scores, and the cursor of the next page.",
        "key cursor [MATCH pattern] [COUNT count]",
    ),
    row("zscore", 3, READONLY | FAST, ONE, Read, sorted_sets::zscore).doc(
        SORTED_SET,
        "1.2.0",
        "O(log N)",
        "Returns the score of a member.",
        "key member",
    ),
    row("zmscore", -3, READONLY | FAST, ONE, Read, sorted_sets::zmscore).doc(
        SORTED_SET,
        "6.2.0",
        "O(log N) for each member",
        "Returns the scores of several members.",
        "key member [member ...]",
    ),
    row("zrandmember", -2, READONLY, ONE, Read, sorted_sets::zrandmember).doc(
        SORTED_SET,
        "6.2.0",
        "O(M) and one step for each kilobyte of the set, M being the members returned",
        "Returns random members of a sorted set.",
        "key [count [WITHSCORES]]",
    ),
    row("zrank", -3, READONLY | FAST, ONE, Read, sorted_sets::zrank).doc(
        SORTED_SET,
        "2.0.0",
        "O(log N) and one step for each packed run below it",
        "Returns the position of a member, counted from the lowest score.",
        "key member [WITHSCORE]",
    ),
    row("zrevrank", -3, READONLY | FAST, ONE, Read, sorted_sets::zrevrank).doc(
        SORTED_SET,
        "2.0.0",
        "O(log N) and one step for each packed run below it",
        "Returns the position of a member, counted from the highest score.",
        "key member [WITHSCORE]",
    ),
    row("zcount", 4, READONLY | FAST, ONE, Read, sorted_sets::zcount).doc(
        SORTED_SET,
        "2.0.0",
        "O(log N) and one step for each packed run below the bounds",
        "Counts the members between two scores.",
        "key min max",
    ),
    row("zlexcount", 4, READONLY | FAST, ONE, Read, sorted_sets::zlexcount).doc(
        SORTED_SET,
        "2.8.9",
        "O(log N) and one step for each packed run below the bounds",
        "Counts the members between two strings. All scores must be equal.",
        "key min max",
    ),
    row("zrange", -4, READONLY, ONE, Read, sorted_sets::zrange).doc(
        SORTED_SET,
        "1.2.0",
        "O(log N + M), M being the members returned",
        "Returns a range of a sorted set, selected by rank, score or lexicographic order.",
        "key start stop [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES]",
    ),
    row("zrevrange", -4, READONLY, ONE, Read, sorted_sets::zrevrange).doc(
        SORTED_SET,
        "1.2.0",
        "O(log N + M), M being the members returned",
        "Returns the members between two ranks, highest score first.",
        "key start stop [WITHSCORES]",
    ),
    row("zrangebyscore", -4, READONLY, ONE, Read, sorted_sets::zrangebyscore).doc(
        SORTED_SET,
        "1.0.5",
        "O(log N + M), M being the members returned",
        "Returns the members between two scores.",
        "key min max [WITHSCORES] [LIMIT offset count]",
    ),
    row("zrevrangebyscore", -4, READONLY, ONE, Read, sorted_sets::zrevrangebyscore).doc(
        SORTED_SET,
        "2.2.0",
        "O(log N + M), M being the members returned",
        "Returns the members between two scores, the highest first.",
        "key max min [WITHSCORES] [LIMIT offset count]",
    ),
    row("zrangebylex", -4, READONLY, ONE, Read, sorted_sets::zrangebylex).doc(
        SORTED_SET,
        "2.8.9",
        "O(log N + M), M being the members returned",
        "Returns the members between two strings. All scores must be equal.",
        "key min max [LIMIT offset count]",
    ),
    row("zrevrangebylex", -4, READONLY, ONE, Read, sorted_sets::zrevrangebylex).doc(
        SORTED_SET,
        "2.8.9",
        "O(log N + M), M being the members returned",
        "Returns the members between two strings in reverse order. All scores must be equal.",
        "key max min [LIMIT offset count]",
    ),
    row("zrangestore", -5, WRITE | DENYOOM, TWO, Overwrite, sorted_sets::zrangestore).doc(
        SORTED_SET,
        "6.2.0",
        "O(log N + M log M), M being the members stored",
        "Stores a range of a sorted set in another key.",
        "destination source min max [BYSCORE|BYLEX] [REV] [LIMIT offset count]",
    ),
    row("zremrangebyrank", 4, WRITE, ONE, Delete, sorted_sets::zremrangebyrank).doc(
        SORTED_SET,
        "2.0.0",
        "O(M log N), M being the members removed",
        "Removes the members between two ranks and returns how many were removed.",
        "key start stop",
    ),
    row("zremrangebyscore", 4, WRITE, ONE, Delete, sorted_sets::zremrangebyscore).doc(
        SORTED_SET,
        "1.2.0",
        "O(M log N), M being the members removed",
        "Removes the members between two scores and returns how many were removed.",
        "key min max",
    ),
    row("zremrangebylex", 4, WRITE, ONE, Delete, sorted_sets::zremrangebylex).doc(
        SORTED_SET,
        "2.8.9",
        "O(M log N), M being the members removed",
        "Removes the members between two strings and returns how many were removed. All scores must be equal.",
        "key min max",
    ),
    row("zpopmin", -2, WRITE | FAST, ONE, Delete, sorted_sets::zpopmin).doc(
        SORTED_SET,
        "5.0.0",
        "O(M log N), M being the members removed",
        "Removes the members with the lowest scores and returns them.",
        "key [count]",
    ),
    row("zpopmax", -2, WRITE | FAST, ONE, Delete, sorted_sets::zpopmax).doc(
        SORTED_SET,
        "5.0.0",
        "O(M log N), M being the members removed",
        "Removes the members with the highest scores and returns them.",
        "key [count]",
    ),
    row("zmpop", -4, WRITE | MOVABLEKEYS, COUNTED, Delete, combinations::zmpop).doc(
        SORTED_SET,
        "7.0.0",
        "O(K + M log N), K being the keys and M the members removed",
        "Pops members from the first non-empty sorted set.",
        "numkeys key [key ...] MIN|MAX [COUNT count]",
    ),
    row("zunion", -3, READONLY | MOVABLEKEYS, COUNTED, Read, combinations::zunion).doc(
        SORTED_SET,
        "6.2.0",
        "O(N log N), N being the members of all keys",
        "Returns the members that are in at least one of the sorted sets.",
        "numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE SUM|MIN|MAX|COUNT] [WITHSCORES]",
    ),
    row("zinter", -3, READONLY | MOVABLEKEYS, COUNTED, Read, combinations::zinter).doc(
        SORTED_SET,
        "6.2.0",
        "O(K N log N), N being the members of the smallest of K keys",
        "Returns the members that several sorted sets have in common.",
        "numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE SUM|MIN|MAX|COUNT] [WITHSCORES]",
    ),
    row("zdiff", -3, READONLY | MOVABLEKEYS, COUNTED, Read, combinations::zdiff).doc(
        SORTED_SET,
        "6.2.0",
        "O(K N log N), N being the members of the first of K keys",
        "Returns the members of the first sorted set that are in none of the others.",
        "numkeys key [key ...] [WITHSCORES]",
    ),
    row("zintercard", -3, READONLY | MOVABLEKEYS, COUNTED, Read, combinations::zintercard).doc(
        SORTED_SET,
        "7.0.0",
        "O(K N log N), N being the members of the smallest of K keys",
        "Counts the members that several sorted sets have in common.",
        "numkeys key [key ...] [LIMIT limit]",
    ),
    row("zunionstore", -4, WRITE | DENYOOM | MOVABLEKEYS, COUNTED_TO, Overwrite, combinations::zunionstore)
        .doc(
            SORTED_SET,
            "2.0.0",
            "O(N log N), N being the members of all keys",
            "Stores the members that are in at least one of the sorted sets.",
            "destination numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE SUM|MIN|MAX|COUNT]",
        ),
    row("zinterstore", -4, WRITE | DENYOOM | MOVABLEKEYS, COUNTED_TO, Overwrite, combinations::zinterstore)
        .doc(
            SORTED_SET,
            "2.0.0",
            "O(K N log N), N being the members of the smallest of K keys",
            "Stores the members that several sorted sets have in common.",
            "destination numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE SUM|MIN|MAX|COUNT]",
        ),
    row("zdiffstore", -4, WRITE | DENYOOM | MOVABLEKEYS, COUNTED_TO, Overwrite, combinations::zdiffstore)
        .doc(
            SORTED_SET,
            "6.2.0",
            "O(K N log N), N being the members of the first of K keys",
            "Stores the members of the first sorted set that are in none of the others.",
            "destination numkeys key [key ...]",
        ),
];
