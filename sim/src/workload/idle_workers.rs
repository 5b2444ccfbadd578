//! Workers that block on the plain port of one node. Once its process has stopped replying to PING, jobs are added for them
//! through the other nodes, and must stay where they are.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use turmoil::net::TcpStream;
use weir_resp::Connection;

use super::{Phase, Worker, client::Client, command};
use crate::{
    cluster::PLAIN_PORT,
    invariants::no_pop_for_a_silent_node::{self, SILENCE},
    world::{net::dial, pick},
};

const POLL: Duration = Duration::from_millis(50);
/// How long the jobs are watched. That covers a restart of the node.
const WATCH_FOR: Duration = Duration::from_secs(4);
/// A node that resumes has replied to the PING within this time, though it may have replied to its peers first.
const RESUME_MAX: Duration = Duration::from_millis(200);

/// The commands for one kind of queue. `@` stands for the prefix of the keys.
struct Queue {
    block: &'static str,
    add: &'static str,
    inspect: &'static str,
}

const QUEUES: [Queue; 5] = [
    Queue { block: "BRPOP @list 0", add: "LPUSH @list job", inspect: "LLEN @list" },
    Queue { block: "BLMOVE @from @to LEFT LEFT 0", add: "LPUSH @from job", inspect: "LLEN @from" },
    Queue { block: "BZPOPMIN @set 0", add: "ZADD @set 1 job", inspect: "ZCARD @set" },
    Queue {
        block: "XREADGROUP GROUP g c BLOCK 0 STREAMS @log >",
        add: "XADD @log * f v",
        inspect: "XPENDING @log g",
    },
    Queue {
        block: "XTAKE @jobs g c BLOCK 0",
        add: "XSCHEDULE ADD @jobs t IN 1ms f v",
        inspect: "XPENDING @jobs g",
    },
];
const SETUP: [&str; 3] = [
    "XGROUP CREATE @log g 0 MKSTREAM",
    "XGROUP CREATE @jobs g 0 MKSTREAM",
    "XGROUP POLICY @jobs g ACKWAIT 1h",
];

pub(super) async fn run(mut me: Worker, node: usize) {
    let mut others: Vec<String> = me.stage.nodes.iter().map(|(address, _)| address.clone()).collect();
    let own = others.remove(node);
    let Some((host, _)) = own.rsplit_once(':') else { return };
    let address = format!("{host}:{PLAIN_PORT}");
    me.client = Client::new(others, me.stage.grid.clone(), me.stage.seed ^ u64::from(me.number));
    me.client.set_plain();
    me.client.patience = Duration::from_millis(400);
    while me.again().await {
        let prefix =
            format!("{{{}}}:idle{}:", pick(me.client.rng(), &me.stage.keys), me.stage.recorder.token());
        round(&mut me, &address, &prefix).await;
    }
}

async fn round(me: &mut Worker, address: &str, prefix: &str) -> Option<()> {
    for line in SETUP {
        me.client.insist(prefix, &with_prefix(line, prefix)).await.ok()?;
    }
    let mut monitor = connect(me, address).await?;
    let mut workers = Vec::new();
    for queue in &QUEUES {
        let mut worker = connect(me, address).await?;
        worker.send(&with_prefix(queue.block, prefix)).await.ok()?;
        workers.push(worker);
    }
    // The first reply shows that all connections lead to the same process.
    if !ping(&mut monitor).await? {
        return None;
    }
    while ping(&mut monitor).await? {
        if me.stage.phase.get() >= Phase::Heal {
            return None;
        }
        sleep(POLL).await;
    }
    tokio::select! {
        biased;
        _ = monitor.receive() => {}
        _ = add_and_watch(me, address, prefix) => {}
    }
    // A call may have been interrupted before its reply.
    me.client.disconnect();
    drop(workers);
    Some(())
}

/// The caller drops this future as soon as the node replies again.
async fn add_and_watch(me: &mut Worker, address: &str, prefix: &str) -> Option<()> {
    for queue in &QUEUES {
        me.client.insist(prefix, &with_prefix(queue.add, prefix)).await.ok()?;
    }
    me.stage.trace.line(&me.name, format_args!("added jobs to {prefix}* while {address} is silent"));
    me.stage.recorder.count_events("jobs for silent nodes", QUEUES.len() as u64);
    let end = Instant::now() + WATCH_FOR;
    for queue in QUEUES.iter().cycle().take_while(|_| Instant::now() < end) {
        let inspect = with_prefix(queue.inspect, prefix);
        let reply = me.client.insist(prefix, &inspect).await.ok()?;
        if let Err(evidence) = no_pop_for_a_silent_node::check(&reply) {
            sleep(RESUME_MAX).await;
            let text = format!("{} while {address} is silent: {evidence}", inspect.join(" "));
            me.stage.recorder.violation(no_pop_for_a_silent_node::NAME, text);
            break;
        }
        sleep(POLL).await;
    }
    Some(())
}

async fn connect(me: &Worker, address: &str) -> Option<Connection<TcpStream>> {
    timeout(SILENCE, dial(&me.stage.grid, address)).await.ok()?.ok().map(Connection::new)
}

/// Returns whether the node replies within [`SILENCE`], or `None` if the connection breaks.
async fn ping(connection: &mut Connection<TcpStream>) -> Option<bool> {
    connection.send(&["PING"]).await.ok()?;
    match timeout(SILENCE, connection.receive()).await {
        Ok(reply) => reply.is_ok().then_some(true),
        Err(_) => Some(false),
    }
}

fn with_prefix(line: &str, prefix: &str) -> Vec<String> {
    command(&line.replace('@', prefix))
}
