//! Uses dedicated lists, sorted sets and hashes as queues, scores and counters. The history is checked for
//! linearizability.

use rand::RngExt;
use weir_checker::reply::{Fate, is_passing};
use weir_resp::{ErrorKind, Value};

use super::{Worker, words};
use crate::invariants::collections::{Asked, Call, End, Told};

/// The lists, the sorted set and the hash of one hash tag are checked separately.
pub(super) const PARTS: usize = 3;
/// LMOVE and ZINCRBY as Lua scripts, which must be as atomic as the commands.
const MOVE: &str = "local element = redis.call('LPOP', KEYS[1]) \
    if element then redis.call('RPUSH', KEYS[2], element) end return element";
const SCORE: &str = "local score = tonumber(redis.call('ZSCORE', KEYS[1], ARGV[2]) or 0) + ARGV[1] \
    redis.call('ZADD', KEYS[1], score, ARGV[2]) return score";
/// The number of sorted set members and hash fields. It is small, so that clients contend for them.
const MEMBERS: u64 = 6;

/// Names of the parts of all hash tags.
pub(crate) fn names(units: &[String]) -> Vec<String> {
    units
        .iter()
        .flat_map(|unit| ["lists", "scores", "counts"].map(|part| format!("{{{unit}}}{part}")))
        .collect()
}

pub(super) async fn run(mut me: Worker) {
    let mut moved = Vec::new();
    while me.again().await {
        let unit = me.client.rng().random_range(0..me.stage.collections.len());
        let name = me.stage.collections[unit].clone();
        if me.client.rng().random_ratio(1, 12) {
            draw(&mut me, &name).await;
            continue;
        }
        let (part, asked) = choose(&mut me, &mut moved);
        let command = command(&mut me, &name, &asked);
        let started = me.stage.recorder.now();
        let fate = me.client.attempt(&format!("{{{name}}}"), &command).await;
        let told = match &fate {
            // A rejected call is left out. If it took effect anyway, no order will explain the other replies.
            Fate::Refused(error) if is_passing(error) || ErrorKind::of(error) == ErrorKind::OutOfMemory => {
                continue;
            }
            Fate::Unreachable => continue,
            Fate::Unknown(_) => None,
            Fate::Refused(error) => Some(Told::Strange(error.clone())),
            Fate::Done(reply) => Some(told(&asked, reply)),
        };
        if let (Asked::Move, Some(Told::One(Some(id)))) = (&asked, &told) {
            moved.push(*id);
        }
        let shown = told.as_ref().map_or_else(|| "unknown".to_owned(), |told| format!("{told:?}"));
        me.stage.trace.line(&me.name, format_args!("{} > {shown}", super::shortened(&command)));
        let (key, client, ended) = (unit * PARTS + part, me.number, me.stage.recorder.now());
        me.stage.recorder.write_collection(Call { key, client, started, ended, asked, told });
    }
}

/// Adds or pops random set members. The replies are not checked: a nondeterministic SPOP shows as differing replicas.
async fn draw(me: &mut Worker, unit: &str) {
    let (key, token) = (format!("{{{unit}}}drawn"), me.stage.recorder.token());
    let more = words(&["SADD", &key, &token.to_string(), &(token + 1).to_string(), &(token + 2).to_string()]);
    let command = if me.client.rng().random_bool(0.5) { more } else { words(&["SPOP", &key, "2"]) };
    let _ = me.client.attempt(&key, &command).await;
}

fn choose(me: &mut Worker, moved: &mut Vec<u64>) -> (usize, Asked) {
    let token = me.stage.recorder.token();
    let rng = me.client.rng();
    let end = if rng.random_bool(0.5) { End::Left } else { End::Right };
    let (member, by) = (rng.random_range(0..MEMBERS), rng.random_range(1..5));
    match rng.random_range(0..20u32) {
        0..5 => (0, Asked::Push { end, id: token }),
        5..8 => (0, Asked::Pop { end }),
        8 | 9 => (0, Asked::Move),
        10 => match moved.pop() {
            Some(id) => (0, Asked::Finish { id }),
            None => (0, Asked::Elements { second: true }),
        },
        11 => (0, Asked::Elements { second: false }),
        12 | 13 => (1, Asked::Score { id: member, by }),
        14 => (1, Asked::Least),
        15 => (1, Asked::Ranked),
        16 | 17 => (2, Asked::Count { field: member, by }),
        18 => (2, Asked::Forget { field: member }),
        _ => (2, Asked::Fields),
    }
}

fn command(me: &mut Worker, unit: &str, asked: &Asked) -> Vec<String> {
    let [first, second] = ["l", "m"].map(|part| format!("{{{unit}}}{part}"));
    let (scores, counts) = (format!("{{{unit}}}z"), format!("{{{unit}}}h"));
    let waits = me.client.rng().random_bool(0.5);
    let in_lua = me.client.rng().random_ratio(1, 3);
    match asked {
        Asked::Push { end: End::Left, id } => words(&["LPUSH", &first, &id.to_string()]),
        Asked::Push { end: End::Right, id } => words(&["RPUSH", &first, &id.to_string()]),
        Asked::Pop { end: End::Left } if waits => words(&["BLPOP", &first, "0.3"]),
        Asked::Pop { end: End::Right } if waits => words(&["BRPOP", &first, "0.3"]),
        Asked::Pop { end: End::Left } => words(&["LPOP", &first]),
        Asked::Pop { end: End::Right } => words(&["RPOP", &first]),
        Asked::Move if in_lua => words(&["EVAL", MOVE, "2", &first, &second]),
        Asked::Move if waits => words(&["BLMOVE", &first, &second, "LEFT", "RIGHT", "0.3"]),
        Asked::Move => words(&["LMOVE", &first, &second, "LEFT", "RIGHT"]),
        Asked::Finish { id } => words(&["LREM", &second, "0", &id.to_string()]),
        Asked::Elements { second: false } => words(&["LRANGE", &first, "0", "-1"]),
        Asked::Elements { second: true } => words(&["LRANGE", &second, "0", "-1"]),
        Asked::Score { id, by } if in_lua => {
            words(&["EVAL", SCORE, "1", &scores, &by.to_string(), &id.to_string()])
        }
        Asked::Score { id, by } => words(&["ZINCRBY", &scores, &by.to_string(), &id.to_string()]),
        Asked::Least => words(&["ZPOPMIN", &scores]),
        Asked::Ranked => words(&["ZRANGE", &scores, "0", "-1", "WITHSCORES"]),
        Asked::Count { field, by } => words(&["HINCRBY", &counts, &field.to_string(), &by.to_string()]),
        Asked::Forget { field } => words(&["HDEL", &counts, &field.to_string()]),
        Asked::Fields => words(&["HGETALL", &counts]),
    }
}

fn told(asked: &Asked, reply: &Value) -> Told {
    read(asked, reply).unwrap_or_else(|| Told::Strange(format!("{reply:?}")))
}

fn read(asked: &Asked, reply: &Value) -> Option<Told> {
    let number = |value: &Value| match value {
        Value::Int(number) => Some(*number),
        value => std::str::from_utf8(value.bytes()?).ok()?.parse().ok(),
    };
    let id = |value: &Value| u64::try_from(number(value)?).ok();
    Some(match (asked, reply) {
        (Asked::Pop { .. } | Asked::Move, reply) if reply.is_nil() => Told::One(None),
        // The reply of BLPOP also contains the key.
        (Asked::Pop { .. }, Value::Array(key_and_element)) => Told::One(Some(id(key_and_element.get(1)?)?)),
        (Asked::Pop { .. } | Asked::Move, reply) => Told::One(Some(id(reply)?)),
        (Asked::Elements { .. }, Value::Array(ids)) => Told::Many(ids.iter().map(id).collect::<Option<_>>()?),
        (Asked::Least | Asked::Ranked | Asked::Fields, Value::Array(flat)) => {
            let pair = |pair: &[Value]| Some((id(pair.first()?)?, number(pair.get(1)?)?));
            let mut pairs = flat.chunks(2).map(pair).collect::<Option<Vec<_>>>()?;
            if *asked == Asked::Fields {
                // The order of a hash's fields is unspecified.
                pairs.sort_unstable();
            }
            Told::Pairs(pairs)
        }
        (_, reply) => Told::Number(number(reply)?),
    })
}
