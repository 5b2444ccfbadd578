//! Rows of the HyperLogLog commands.

use super::KeyUse::{Insert, Read};
use super::*;
use crate::parse::hyperloglog;

const HYPERLOGLOG: &str = "hyperloglog";

pub(super) const ROWS: &[Row] = &[
    row("pfadd", -2, WRITE | DENYOOM | FAST, ONE, Insert, hyperloglog::pfadd).doc(
        HYPERLOGLOG,
        "2.8.9",
        "O(1) for each element",
        "Records elements in a HyperLogLog.",
        "key [element [element ...]]",
    ),
    row("pfcount", -2, READONLY, ALL, Read, hyperloglog::pfcount).doc(
        HYPERLOGLOG,
        "2.8.9",
        "O(1) for each key",
        "Estimates the number of distinct elements in HyperLogLogs.",
        "key [key ...]",
    ),
    row("pfmerge", -2, WRITE | DENYOOM, ALL, Insert, hyperloglog::pfmerge).doc(
        HYPERLOGLOG,
        "2.8.9",
        "O(1) for each key",
        "Stores the union of HyperLogLogs in the destination, keeping its own elements.",
        "destkey [sourcekey [sourcekey ...]]",
    ),
];
