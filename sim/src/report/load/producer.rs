//! Producers. The load is open-loop: each append starts on schedule, whether or not earlier ones have ended.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use tokio::{
    sync::Semaphore,
    task::spawn_local,
    time::{Instant, sleep, sleep_until},
};
use weir_checker::reply::{Fate, parse_moved};
use weir_resp::Value;

use super::{Clients, Phase, RETRY_MAX, RETRY_PAUSE, is_passing, ledger::Outcome, now, words};
use crate::{
    report::spec::{ClientKind, Confirm, Port},
    workload::client::Client,
};

/// Connections of all Redis clients together, which stays below the default `maxclients`.
const CONNECTIONS_MAX: usize = 4096;

/// One producer's access to one stream.
pub(super) struct Sink {
    stream: usize,
    sender: Sender,
}

enum Sender {
    Library(weir_client::Producer),
    Pool(Pool),
}

/// The connections of a Redis client. Each has one append in flight, so that WAIT covers only one.
struct Pool {
    idle: RefCell<Vec<Client>>,
    capacity: Semaphore,
    /// The index of the node to try next.
    node: Cell<usize>,
}

/// Why an append was certainly not applied. The report counts rejections by this text.
#[derive(Debug, thiserror::Error)]
enum Rejection {
    #[error("{code}")]
    Reply { code: String },
    /// No node accepted the append before the deadline.
    #[error("unavailable")]
    Unavailable,
}

impl Clients {
    pub(super) async fn open_producer(
        &self,
        library: &weir_client::Client,
        number: usize,
    ) -> Result<Vec<Rc<Sink>>, weir_client::Error> {
        let mut sinks = Vec::new();
        for stream in self.streams_of(number, self.spec.producers) {
            let key = &self.streams[stream];
            let sender = if self.spec.client == ClientKind::ExactlyOnce {
                Sender::Library(library.producer(key).open().await?)
            } else {
                let leader = library.leader_of(key);
                let node = match self.spec.port {
                    Port::Client => {
                        self.nodes.iter().position(|node| Some(node) == leader.as_ref()).unwrap_or(0)
                    }
                    Port::Plain => number % self.spec.initial_nodes,
                };
                Sender::Pool(Pool {
                    idle: RefCell::default(),
                    capacity: Semaphore::new(CONNECTIONS_MAX / self.spec.producers.max(self.spec.streams)),
                    node: Cell::new(node),
                })
            };
            sinks.push(Rc::new(Sink { stream, sender }));
        }
        Ok(sinks)
    }

    pub(super) async fn produce(self, sinks: Vec<Rc<Sink>>, number: usize) {
        self.reach(Phase::Load).await;
        let (start, filler) = (Instant::now(), Rc::<str>::from("x".repeat(self.spec.entry_bytes)));
        for (turn, sink) in sinks.iter().cycle().enumerate() {
            // The producers take turns. With a tiny rate, the next turn is beyond any run.
            let seconds = (turn * self.spec.producers + number) as f64 / self.spec.rate;
            sleep_until(start + Duration::from_secs_f64(seconds.min(1e6))).await;
            if self.phase.get() > Phase::Load {
                return;
            }
            let append = self.ledger().begin(sink.stream, now());
            spawn_local(self.clone().append(sink.clone(), append, filler.clone()));
        }
    }

    async fn append(self, sink: Rc<Sink>, number: usize, filler: Rc<str>) {
        let n = number.to_string();
        let result = match &sink.sender {
            Sender::Library(producer) => {
                match producer.append([("n", n.as_str()), ("filler", &filler)]).await {
                    Ok(_) => {
                        self.ledger().reply(number, now());
                        Ok((Outcome::Acknowledged, 0))
                    }
                    Err(error) if error.fate() != weir_client::Fate::NotDone => Ok((Outcome::Unknown, 0)),
                    Err(weir_client::Error::Server(error)) => {
                        Err(Rejection::Reply { code: error.code().to_owned() })
                    }
                    Err(_) => Err(Rejection::Unavailable),
                }
            }
            Sender::Pool(pool) => {
                let deadline = Instant::now() + RETRY_MAX;
                let _permit = pool.capacity.acquire().await;
                let command = words(&["XADD", &self.streams[sink.stream], "*", "n", &n, "filler", &filler]);
                self.send(pool, number, &command, deadline).await
            }
        };
        match result {
            Ok((outcome, synced_copies)) => self.ledger().end(number, outcome, synced_copies, now()),
            Err(rejection) => self.ledger().reject(number, &rejection.to_string(), now()),
        }
    }

    /// Sends XADD as a Redis client does. Returns the outcome and the synced copies.
    async fn send(
        &self,
        pool: &Pool,
        number: usize,
        command: &[String],
        deadline: Instant,
    ) -> Result<(Outcome, usize), Rejection> {
        let mut may_be_applied = false;
        let mut rejection = Rejection::Unavailable;
        while Instant::now() < deadline {
            let node = pool.node.get();
            let mut client = pool.idle.borrow_mut().pop().unwrap_or_else(|| self.client(0));
            let fate = client.attempt_at(&self.nodes[node], command).await;
            if let Fate::Done(_) = fate {
                self.ledger().reply(number, now());
                let result = match self.spec.confirm {
                    Some(confirm) => self.confirm(&mut client, node, confirm).await,
                    None => (Outcome::Acknowledged, 0),
                };
                // A WAIT that fell short would also hold up the connection's next one.
                if result.0 == Outcome::Acknowledged && pool.node.get() == node {
                    pool.idle.borrow_mut().push(client);
                }
                return Ok(result);
            }
            let mut next = (node + 1) % self.nodes.len();
            let mut pause = RETRY_PAUSE;
            match fate {
                Fate::Refused(error) if !is_passing(&error) => {
                    rejection =
                        Rejection::Reply { code: error.split(' ').next().unwrap_or_default().to_owned() };
                    pool.idle.borrow_mut().push(client);
                    break;
                }
                Fate::Refused(error) => {
                    if let Some((_, to)) = parse_moved(&error) {
                        next = self.nodes.iter().position(|node| *node == to).unwrap_or(next);
                        pause = Duration::ZERO;
                    }
                }
                Fate::Unknown(_) => may_be_applied = true,
                Fate::Done(_) | Fate::Unreachable => {}
            }
            // Another append may have found the new leader already.
            if pool.node.get() == node {
                pool.node.set(next);
                pool.idle.borrow_mut().clear();
            }
            if may_be_applied && self.spec.client == ClientKind::AtMostOnce {
                break;
            }
            sleep(pause).await;
        }
        if may_be_applied { Ok((Outcome::Unknown, 0)) } else { Err(rejection) }
    }

    async fn confirm(&self, client: &mut Client, node: usize, confirm: Confirm) -> (Outcome, usize) {
        client.patience += confirm.timeout;
        let reply = client.attempt_at(&self.nodes[node], &confirm.command()).await;
        client.patience -= confirm.timeout;
        let (local, others) = match &reply {
            Fate::Done(Value::Int(others)) => (0, others.unsigned_abs()),
            Fate::Done(Value::Array(counts)) => match counts[..] {
                [Value::Int(local), Value::Int(others)] => (local.unsigned_abs(), others.unsigned_abs()),
                _ => return (Outcome::Unconfirmed, 0),
            },
            _ => return (Outcome::Unconfirmed, 0),
        };
        let enough = local >= confirm.local.unwrap_or(0) && others >= confirm.replicas;
        let synced_copies = if confirm.local.is_some() { (local + others) as usize } else { 0 };
        (if enough { Outcome::Acknowledged } else { Outcome::Unconfirmed }, synced_copies)
    }
}
