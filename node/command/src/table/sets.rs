//! Rows of sets.

use super::KeyUse::{Delete, Insert, Overwrite, Read, Update};
use super::*;
use crate::parse::sets;

const SET: &str = "set";

/// The first argument is `numkeys`, and the keys follow it.
const COUNTED: Keys = Keys::Counted { count: 1, target: false };

pub(super) const ROWS: &[Row] = &[
    row("sadd", -3, WRITE | DENYOOM | FAST, ONE, Insert, sets::sadd).doc(
        SET,
        "1.0.0",
        "O(N), N being the members",
        "Adds members to a set and returns how many are new.",
        "key member [member ...]",
    ),
    row("scard", 2, READONLY | FAST, ONE, Read, sets::scard).doc(
        SET,
        "1.0.0",
        "O(1)",
        "Counts the members of a set.",
        "key",
    ),
    row("sdiff", -2, READONLY, ALL, Read, sets::sdiff).doc(
        SET,
        "1.0.0",
        "O(N), N being the members of all sets",
        "Returns the members of the first set that are in none of the others.",
        "key [key ...]",
    ),
    row("sdiffcard", -3, READONLY | MOVABLEKEYS, COUNTED, Read, sets::sdiffcard).doc(
        SET,
        "8.10.0",
        "O(N), N being the members of all sets",
        "Counts the members of the first set that are in none of the others.",
        "numkeys key [key ...] [LIMIT limit]",
    ),
    row("sdiffstore", -3, WRITE | DENYOOM, ALL, Overwrite, sets::sdiffstore).doc(
        SET,
        "1.0.0",
        "O(N), N being the members of all sets",
        "Stores the members of the first set that are in none of the others.",
        "destination key [key ...]",
    ),
    row("sinter", -2, READONLY, ALL, Read, sets::sinter).doc(
        SET,
        "1.0.0",
        "O(N*M), N being the members of the smallest set, M the sets",
        "Returns the members that several sets have in common.",
        "key [key ...]",
    ),
    row("sintercard", -3, READONLY | MOVABLEKEYS, COUNTED, Read, sets::sintercard).doc(
        SET,
        "7.0.0",
        "O(N*M), N being the members of the smallest set, M the sets",
        "Counts the members that several sets have in common.",
        "numkeys key [key ...] [LIMIT limit]",
    ),
    row("sinterstore", -3, WRITE | DENYOOM, ALL, Overwrite, sets::sinterstore).doc(
        SET,
        "1.0.0",
        "O(N*M), N being the members of the smallest set, M the sets",
        "Stores the members that several sets have in common.",
        "destination key [key ...]",
    ),
    row("sismember", 3, READONLY | FAST, ONE, Read, sets::sismember).doc(
        SET,
        "1.0.0",
        "O(log(N)), N being the members of the set",
        "Checks whether a set contains a member.",
        "key member",
    ),
    row("smembers", 2, READONLY, ONE, Read, sets::smembers).doc(
        SET,
        "1.0.0",
        "O(N), N being the size of the set",
        "Lists every member of a set.",
        "key",
    ),
    row("smismember", -3, READONLY | FAST, ONE, Read, sets::smismember).doc(
        SET,
        "6.2.0",
        "O(M*log(N)), M being the members requested, N those of the set",
        "Checks for each given member whether a set contains it.",
        "key member [member ...]",
    ),
    row("smove", 4, WRITE | FAST, TWO, Update, sets::smove).doc(
        SET,
        "1.0.0",
        "O(log(N)), N being the members of both sets",
        "Removes a member from the source set and adds it to the destination set.",
        "source destination member",
    ),
    row("spop", -2, WRITE | FAST, ONE, Delete, sets::spop).doc(
        SET,
        "1.0.0",
        "O(M*log(N)) and one step for each kilobyte of the set, M being the members removed, N those of the set",
        "Removes random members from a set and returns them.",
        "key [count]",
    ),
    row("srandmember", -2, READONLY, ONE, Read, sets::srandmember).doc(
        SET,
        "1.0.0",
        "O(M) and one step for each kilobyte of the set, M being the members returned",
        "Returns random members of a set.",
        "key [count]",
    ),
    row("srem", -3, WRITE | FAST, ONE, Delete, sets::srem).doc(
        SET,
        "1.0.0",
        "O(M*log(N)), M being the members given, N those of the set",
        "Removes members from a set and returns how many were removed.",
        "key member [member ...]",
    ),
    row("sscan", -3, READONLY, ONE, Read, sets::sscan).doc(
        SET,
        "2.8.0",
        "O(N) for each call, N being the members of the set; a call returns at least a 64th of them",
        "Returns a page of a set's members, and the cursor of the next page.",
        "key cursor [MATCH pattern] [COUNT count]",
    ),
    row("sunion", -2, READONLY, ALL, Read, sets::sunion).doc(
        SET,
        "1.0.0",
        "O(N*log(N)), N being the members of all sets",
        "Returns the members that are in at least one of the sets.",
        "key [key ...]",
    ),
    row("sunioncard", -3, READONLY | MOVABLEKEYS, COUNTED, Read, sets::sunioncard).doc(
        SET,
        "8.10.0",
        "O(N*log(N)), N being the members of all sets",
        "Counts the members that are in at least one of the sets.",
        "numkeys key [key ...] [APPROX] [LIMIT limit]",
    ),
    row("sunionstore", -3, WRITE | DENYOOM, ALL, Overwrite, sets::sunionstore).doc(
        SET,
        "1.0.0",
        "O(N*log(N)), N being the members of all sets",
        "Stores the members that are in at least one of the sets.",
        "destination key [key ...]",
    ),
];
