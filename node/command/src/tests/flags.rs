//! The command table against the recorded facts about Redis.

use crate::facts;
use crate::table::{ADMIN, DENYOOM, FLAG_NAMES, NOSCRIPT, READONLY, WRITE, rows};

#[test]
fn the_flags_that_weir_acts_on_are_those_of_redis() {
    for row in rows().iter().flat_map(|row| row.subs.iter().chain([*row])) {
        let Some(fact) = facts::of(row.name) else { continue };
        for (flag, name) in FLAG_NAMES {
            if flag & (WRITE | READONLY | DENYOOM | ADMIN | NOSCRIPT) != 0 {
                assert_eq!(row.is(flag), fact.flags.contains(&name), "{name} of {}", row.name);
            }
        }
    }
}
