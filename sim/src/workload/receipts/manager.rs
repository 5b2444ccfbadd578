//! Creates the pipeline, adds jobs to it and replays its dead letters.

use std::time::Duration;

use rand::RngExt;
use tokio::time::{Instant, sleep};
use weir_resp::{ErrorKind, Value};

use super::{GROUP, Pipeline, protocol};
use crate::{
    invariants::receipts::{Job, STEPS},
    workload::{
        Phase, Worker, command,
        replies::{conclude, unexpected},
        values::count,
    },
    world::pick,
};

/// After recovery, every job must reach the end of the pipeline within this time.
const DRAIN_MAX: Duration = Duration::from_secs(15);
const DRAIN_POLL: Duration = Duration::from_millis(60);
/// Runs need bursts of one key. After this many jobs the bursts stop, so that the backlog drains in time.
const BURST_JOBS_MAX: u64 = 40;

pub(super) async fn create(me: &mut Worker, pipeline: &Pipeline) {
    let (prefix, lease_ms) = (&pipeline.prefix, pipeline.history.borrow().lease_ms);
    for step in 0..STEPS {
        let rng = me.client.rng();
        let retains = *pick(rng, &["yes", "no"]);
        let backoff = *pick(rng, &["0", "10,40", "60"]);
        let jitter = *pick(rng, &[0, 30, 100]);
        // MAXDELIVER 1 turns AHEAD and RUN off, so it is rare with them.
        let deliveries_max: u32 = if me.stage.crowd.takes_ahead {
            *pick(rng, &[1, 2, 2, 2, 2, 3, 3, 3, 4, 4])
        } else {
            rng.random_range(1..=4)
        };
        pipeline.history.borrow_mut().deliveries_max[step] = u64::from(deliveries_max);
        let lines = [
            format!("XGROUP CREATE {prefix}:{step} {GROUP} 0 MKSTREAM"),
            format!("XCFGSET {prefix}:{step} RETAIN-UNACKED {retains}"),
            format!(
                "XGROUP POLICY {prefix}:{step} {GROUP} ACKWAIT {lease_ms} BACKOFF {backoff} JITTER {jitter} \
                 MAXDELIVER {deliveries_max} DEADLETTER {prefix}:dead KEYFIELD customer ONDEAD PAUSE"
            ),
        ];
        for line in lines {
            write_once(me, pipeline, &line, ErrorKind::GroupExists).await;
        }
    }
}

/// Returns once the pipeline has drained after the faults, or has had the time to.
pub(super) async fn run(me: &mut Worker, pipeline: &Pipeline) {
    let (keys, mut added) = (me.client.rng().random_range(2..=5), 0);
    while me.again().await {
        let key: u8 = me.client.rng().random_range(0..keys);
        let has_bursts = me.stage.crowd.takes_ahead && added < BURST_JOBS_MAX;
        let burst: u32 = if has_bursts { me.client.rng().random_range(1..=5) } else { 1 };
        for _ in 0..burst {
            added += 1;
            let job = Job { number: added, key };
            pipeline.history.borrow_mut().jobs.push(job);
            let line = format!("XADD {}:0 {added}-0 {}", pipeline.prefix, protocol::fields(job));
            write_once(me, pipeline, &line, ErrorKind::IdTooSmall).await;
        }
        if me.client.rng().random() {
            replay_letters(me, pipeline).await;
        }
    }
    let mut deadline = Instant::now() + DRAIN_MAX;
    while replay_letters(me, pipeline).await.is_none_or(|outputs| outputs < added)
        && Instant::now() < deadline
    {
        if me.stage.phase.get() < Phase::Healed {
            deadline = Instant::now() + DRAIN_MAX;
        }
        sleep(DRAIN_POLL).await;
    }
}

/// Retries a write until it succeeds, or the error `repeated` shows that an earlier attempt did.
async fn write_once(me: &mut Worker, pipeline: &Pipeline, line: &str, repeated: ErrorKind) {
    me.stage.recorder.count_call();
    match me.client.insist(&pipeline.prefix, &command(line)).await {
        Err(error) if error.kind() != repeated => unexpected(me, line, &error),
        _ => me.stage.trace.line(&me.name, line),
    }
}

/// Makes one attempt to replay all dead letters. If it succeeds, returns the number of outputs so far.
async fn replay_letters(me: &mut Worker, pipeline: &Pipeline) -> Option<u64> {
    const READ: &str = "the read of the dead letters";
    let prefix = &pipeline.prefix;
    let reads =
        [format!("XRANGE {prefix}:dead - +"), format!("XLEN {prefix}:{STEPS}")].map(|line| command(&line));
    let fate = me.client.transact(prefix, &reads).await;
    let reply = conclude(me, READ, fate).await?;
    let parsed =
        reply.array().and_then(|replies| protocol::letters(replies.first()?).zip(count(replies.last()?)));
    let Some((letters, outputs)) = parsed else {
        unexpected(me, READ, &reply);
        return None;
    };
    for (id, letter) in letters {
        pipeline.history.borrow_mut().letters.push((letter.job, letter.error));
        let replay = protocol::replay(prefix, id, &letter, me.client.rng().random());
        let request = format!("replay {}", replay[3..].join(" "));
        let fate = me.client.attempt(prefix, &replay).await;
        match conclude(me, &request, fate).await? {
            Value::Int(1) => {
                me.stage.trace.line(&me.name, &request);
                me.stage.recorder.count_events("replays to one group", 1);
            }
            reply if reply.is_nil() => {}
            reply => unexpected(me, &request, &reply),
        }
    }
    Some(outputs)
}
