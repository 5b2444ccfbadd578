//! Sends the commands of operators, deployment scripts and monitoring. Only an outage may make one fail.

use rand::{RngExt, seq::IndexedRandom};
use weir_checker::reply::Fate;
use weir_migration::export::{Opened, decode};
use weir_resp::Value;

use super::{Worker, command, values, words};
use crate::world::pick;

/// Each has only a few chores, so that one that waits does not hold up the others.
pub(super) const CLIENTS: usize = 4;
const CHORES_PER_CLIENT: usize = 4;

const EXPORT: &str = "WEIR EXPORT OPEN";

const CHORES: &[&str] = &[
    "INFO",
    "INFO keyspace",
    "CLIENT LIST",
    "DBSIZE",
    "SLOWLOG GET",
    "MEMORY STATS",
    "RANDOMKEY",
    "SAVE",
    "WEIR STREAMS",
    "WEIR STANDBY STATUS",
    "SCRIPT LOAD return(1)",
    "ACL SETUSER chores on nopass ~chores:* +@read",
    "ACL DELUSER chores",
    "PUBLISH chores 1",
    "PUBSUB NUMSUB chores",
    "WAIT 1 200",
];

/// The port or the state of the cluster may also be a reason to refuse these.
const REFUSABLE_CHORES: &[&str] = &[
    EXPORT,
    "CLUSTER COUNTKEYSINSLOT 11097",
    "CLUSTER MIGRATION STATUS ALL",
    "WEIR VERIFY",
    "WEIR REMOVE n1 DRYRUN",
    "WEIR REBALANCE SHARDS 2 DRYRUN",
];

/// Those that take part in a handover of slots.
const HANDOVER_CHORES: &[&str] =
    &["INFO keyspace", "DBSIZE", "CLUSTER COUNTKEYSINSLOT 11097", "CLUSTER MIGRATION STATUS ALL", EXPORT];

pub(super) async fn run(mut me: Worker) {
    let all =
        if me.stage.crowd.flushes { HANDOVER_CHORES.to_vec() } else { [CHORES, REFUSABLE_CHORES].concat() };
    let own: Vec<&str> = all.sample(me.client.rng(), CHORES_PER_CLIENT).copied().collect();
    if me.client.rng().random_ratio(2, 5) {
        me.client.set_readonly();
    }
    // A node cannot save while its files are lost or its disk hangs, and it may give up waiting.
    let may_fail_to_save = me.stage.crowd.bystanders || me.stage.has_short_timeouts;
    while me.again().await && me.again().await {
        let chore = *pick(me.client.rng(), &own);
        // The route is only a name, so each chore stays with its own node until that fails.
        let is_done = match REFUSABLE_CHORES.contains(&chore) || chore == "SAVE" && may_fail_to_save {
            true => try_refusable(&mut me, chore).await,
            false => me.try_command(chore, chore).await.is_some(),
        };
        me.stage.recorder.count_events("chores", u64::from(is_done));
    }
}

async fn try_refusable(me: &mut Worker, chore: &str) -> bool {
    let fate = me.client.attempt(chore, &command(chore)).await;
    let Fate::Done(reply) = fate else {
        me.stage.trace.line(&me.name, format_args!("{chore} > {fate:?}"));
        return false;
    };
    if chore == EXPORT {
        match reply.bytes().map(|bytes| decode::<Opened>(bytes)) {
            Some(Ok(Opened { id, .. })) => {
                drop(me.try_command(chore, &format!("WEIR EXPORT END {id}")).await)
            }
            _ => me.stage.recorder.violation("errors_are_expected", format!("{chore} replied {reply:?}")),
        }
    }
    true
}

/// Runs scripts on followers that cannot finish there: their key is due to expire, or they fail.
pub(super) async fn run_on_followers(mut me: Worker) {
    const KEY: &str = "chores:brief";
    const SCRIPTS: [&str; 2] =
        ["return(redis.call('GET',KEYS[1]))", "return(redis.call('GET',KEYS[1],'more'))"];
    let mut reader = Worker::new(&me.stage, me.number);
    reader.client.set_readonly();
    while me.again().await && me.again().await {
        let ttl_ms = me.client.rng().random_range(1..8);
        me.try_command(KEY, &format!("SET {KEY} 1 PX {ttl_ms}")).await;
        if me.client.rng().random_ratio(1, 3) {
            me.try_command(KEY, &format!("WAITAOF 0 1 {ttl_ms}")).await;
            continue;
        }
        let line = format!("EVAL_RO {} 1 {KEY}", pick(me.client.rng(), &SCRIPTS));
        let is_right = |reply: &Value| reply.is_nil() || values::text(reply) == Some("1");
        if let Fate::Done(reply) = reader.client.attempt(KEY, &command(&line)).await
            && !is_right(&reply)
        {
            me.stage.recorder.violation("nothing_invented", format!("{line} replied {reply:?}"));
        }
    }
}

/// Reads or watches many keys in one command while they expire one after the other. Each attempt finds more to delete first.
pub(super) async fn read_expiring_keys(mut me: Worker) {
    const KEYS: usize = 40;
    const ROUTE: &str = "{chores}";
    const STORE: &str = "for at, key in ipairs(KEYS) do redis.call('SET', key, at, 'PX', at * ARGV[1]) end";
    let keys = Vec::from_iter((1..=KEYS).map(|at| format!("{ROUTE}:{at}"))).join(" ");
    while me.again().await && me.again().await && me.again().await && me.again().await {
        let mut script = words(&["EVAL", STORE]);
        script.extend(command(&format!("{KEYS} {keys} {}", me.client.rng().random_range(1..5))));
        me.client.attempt(ROUTE, &script).await;
        let began = me.stage.recorder.now();
        let name = *pick(me.client.rng(), &["MGET", "WATCH"]);
        let fate = me.client.attempt(ROUTE, &command(&format!("{name} {keys}"))).await;
        if name == "WATCH" {
            me.client.disconnect();
        }
        let reply = match fate {
            Fate::Done(reply) if name == "MGET" => reply,
            Fate::Refused(error)
                if error.starts_with("BUSY") && !me.stage.recorder.is_disturbed_since(began) =>
            {
                let text = format!("{name} of expiring keys: {error}");
                return me.stage.recorder.violation("errors_are_expected", text);
            }
            _ => continue,
        };
        // A key never outlives a later one.
        let values = reply.array().unwrap_or_default();
        if values.len() != KEYS || !values.is_sorted_by_key(|value| !value.is_nil()) {
            me.stage.recorder.violation("ends_in_time", format!("MGET of expiring keys replied {reply:?}"));
        }
    }
}
