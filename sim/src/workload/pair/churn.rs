//! Changes keys of all types on the plain port, also across slots and databases. Only the comparisons of the clusters'
//! states check them.

use std::rc::Rc;

use rand::{RngExt, rngs::StdRng};
use weir_checker::reply::Fate;

use super::Pair;
use crate::{workload::command, world::pick};

/// These stay on one shard under any even split of up to three. Tenants use the first.
const SWAPPED_DATABASES: [u8; 2] = [1, 9];

pub(super) async fn run(pair: Rc<Pair>) {
    let mut both = pair.both(32, 0);
    both.clients.iter_mut().for_each(|client| client.set_plain());
    while pair.is_working() {
        if both.rng.random_ratio(1, 8) {
            let database = *pick(&mut both.rng, &[0, 0, 0, SWAPPED_DATABASES[0], SWAPPED_DATABASES[1]]);
            both.clients.iter_mut().for_each(|client| client.set_database(database));
        }
        let (event, line) = match both.rng.random_range(0..20u32) {
            0 => (Some("swaps"), format!("SWAPDB {} {}", SWAPPED_DATABASES[0], SWAPPED_DATABASES[1])),
            1..6 => (Some("cross-slot writes"), across_slots(&mut both.rng)),
            _ => (None, on_one_key(&mut both.rng)),
        };
        let side = pair.pick_side(&mut both);
        if let (Some(event), Fate::Done(_)) = (event, both.send(side, "churn", &[command(&line)]).await) {
            pair.count(event);
        }
        both.rest(160).await;
    }
}

/// In database 0, only a cluster of one shard accepts these.
fn across_slots(rng: &mut StdRng) -> String {
    let (first, value) = (rng.random_range(0..3u32), "w".repeat(rng.random_range(1..900)));
    let (from, to) = (format!("k{first}"), format!("k{}", (first + 1) % 3));
    match rng.random_range(0..4u32) {
        0 => format!("LMOVE {from}l {to}l LEFT RIGHT"),
        1 => format!("RENAME {from}s {to}s"),
        2 => format!("ZUNIONSTORE {to}z 1 {from}z"),
        _ => format!("MSET {from}s {value} {to}s {value}"),
    }
}

fn on_one_key(rng: &mut StdRng) -> String {
    let (n, size) = (rng.random_range(0..40u32), rng.random_range(1..600));
    let (key, value) = (format!("k{}", rng.random_range(0..3u32)), "v".repeat(size));
    match rng.random_range(0..13u32) {
        0 | 1 => format!("SETRANGE {key}s {} {value}", n * 300),
        2 => format!("SET {key}s {value} PX {}", 1 + n * 30),
        3 => format!("HSET {key}h {n} {value}"),
        4 => format!("HSETEX {key}h PX {size} FIELDS 1 {n} {value}"),
        5 => format!("ZADD {key}z {size} {n}{value}"),
        6 => format!("LPUSH {key}l {value} {value}"),
        7 => format!("RPOP {key}l"),
        8 => format!("SADD {key}e {n}{value}"),
        9 => format!("DEL {key}{}", ["s", "h", "z", "x"][n as usize % 4]),
        10 => format!("XADD {key}x IDMP p {n} * f {value}"),
        11 => format!("XTRIM {key}x MAXLEN {}", n / 4),
        _ => format!("XADD {key}x * f {value}{value}{value}{value}"),
    }
}
