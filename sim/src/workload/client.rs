//! A RESP client of the simulated cluster. It retries only when asked to, because a history needs the outcome of each
//! attempt. Outcomes are reported as [`Fate`], as in the tests of real processes.

use std::{collections::BTreeMap, fmt, io, time::Duration};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};
use turmoil::net::TcpStream;
use weir_checker::reply::{Fate, is_passing, parse_moved};
use weir_client::key_slot;
use weir_resp::{Connection, ErrorKind, ReadError, Value, encode_command};

use super::recorder::Recorder;
use crate::cluster::PLAIN_PORT;
use crate::invariants::Evidence;
use crate::world::net::{Grid, dial};

const CONNECT_MAX: Duration = Duration::from_millis(800);
const BEHIND_FAILED_WRITE: &str = "TRYAGAIN not executed, because an earlier write";
/// A node that timed out is tried again after this long. The others may all be gone, and refuse connections at once.
const AVOID_FOR: Duration = Duration::from_secs(5);

/// An error reply that a retry would get again. It holds the whole reply, including its code.
#[derive(thiserror::Error)]
#[error("{0}")]
pub(crate) struct ErrorReply(pub(super) String);

impl ErrorReply {
    pub(crate) fn kind(&self) -> ErrorKind {
        ErrorKind::of(&self.0)
    }
}

/// Traces and violations quote the reply as a plain string.
impl fmt::Debug for ErrorReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

/// An error reply is evidence wherever the command should have succeeded.
impl From<ErrorReply> for Evidence {
    fn from(reply: ErrorReply) -> Evidence {
        Evidence::new(reply.0)
    }
}

/// The address of the plain port of the node whose client port is at `address`.
pub(crate) fn plain_address(address: &str) -> String {
    format!("{}:{PLAIN_PORT}", address.rsplit_once(':').map_or(address, |(host, _)| host))
}

/// One client. Runs one call at a time.
pub(crate) struct Client {
    nodes: Vec<String>,
    rng: StdRng,
    /// Where each slot was last found.
    leaders: BTreeMap<u16, String>,
    grid: Grid,
    connections: BTreeMap<String, Connection<TcpStream>>,
    /// How long the client waits for a reply.
    pub(crate) patience: Duration,
    /// Receives every error reply, if set.
    pub(super) recorder: Option<Recorder>,
    /// Other clients use up `maxclients` on purpose.
    pub(super) competes_for_connections: bool,
    readonly: bool,
    /// Whether the client occasionally sends a command to a node that it does not believe to be the leader.
    strays: bool,
    /// If set, the nodes that have timed out since the last success, and when. They are not picked at random.
    silent: Option<BTreeMap<String, Instant>>,
    /// Whether the client has no cluster support, and so uses the plain ports.
    plain: bool,
    /// Selected on every connection, unless it is 0.
    database: u8,
    /// The nodes of the primary, if there are two clusters.
    primary_name: Option<watch::Receiver<Vec<String>>>,
    /// Whether a command of the current pipeline was refused. A plain port then refuses the writes behind it.
    has_refusal: bool,
}

impl Client {
    /// A client that knows the cluster by these `host:port`s.
    pub(crate) fn new(nodes: Vec<String>, grid: Grid, seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let patience = Duration::from_millis([400, 1500, 7000][rng.random_range(0..3)]);
        Self {
            nodes,
            rng,
            leaders: BTreeMap::new(),
            grid,
            connections: BTreeMap::new(),
            patience,
            recorder: None,
            competes_for_connections: false,
            readonly: false,
            strays: true,
            silent: None,
            plain: false,
            database: 0,
            primary_name: None,
            has_refusal: false,
        }
    }

    /// Makes the client send READONLY on every connection and read from any node. It does not use plain ports.
    pub(crate) fn set_readonly(&mut self) {
        self.readonly = true;
        self.plain = false;
    }

    /// Makes the client connect to plain ports. It stays with a node that has replied, whichever node leads.
    pub(crate) fn set_plain(&mut self) {
        self.plain = true;
    }

    /// Selects `database`. Any but 0 switches the client to plain ports.
    pub(crate) fn set_database(&mut self, database: u8) {
        self.plain |= database > 0;
        if std::mem::replace(&mut self.database, database) != database {
            self.disconnect();
        }
    }

    /// Uses the nodes in `primary_name`, also after they change. It then reports `READONLY` as `TRYAGAIN`.
    pub(crate) fn follow_primary(&mut self, mut primary_name: watch::Receiver<Vec<String>>) {
        primary_name.mark_changed();
        self.primary_name = Some(primary_name);
    }

    /// Whether it speaks to plain ports.
    pub(crate) fn is_plain(&self) -> bool {
        self.plain
    }

    /// Makes the client always send to the leader, if it knows one.
    pub(crate) fn never_stray(&mut self) {
        self.strays = false;
    }

    /// Looks for a new leader on nodes that have not timed out, as a cluster client does. Otherwise a measured gap
    /// depends mostly on how often the client happens to pick the dead node.
    pub(crate) fn avoid_silent_nodes(&mut self) {
        self.silent = Some(BTreeMap::new());
    }

    /// The client's own random source, for its workload.
    pub(crate) fn rng(&mut self) -> &mut StdRng {
        &mut self.rng
    }

    /// Makes one attempt at a command on `key`, usually at the node believed to lead its slot, and occasionally at
    /// another. A redirect ends the attempt, and the next attempt follows it.
    pub(crate) async fn attempt(&mut self, key: &str, command: &[impl AsRef<[u8]> + Clone]) -> Fate {
        let (at, began) = (self.choose(key), Instant::now());
        let fate = self.attempt_at(&at, command).await;
        self.learn(key, &at, &fate);
        if let Some(silent) = &mut self.silent {
            let failed = matches!(fate, Fate::Unknown(_) | Fate::Unreachable);
            if failed && began.elapsed() >= self.patience.min(CONNECT_MAX) {
                silent.insert(at, Instant::now());
            }
            silent.retain(|_, since| since.elapsed() < AVOID_FOR);
            if matches!(fate, Fate::Done(_)) || self.nodes.iter().all(|node| silent.contains_key(node)) {
                silent.clear();
            }
        }
        fate
    }

    /// One attempt at a given node.
    pub(crate) async fn attempt_at(&mut self, at: &str, command: &[impl AsRef<[u8]> + Clone]) -> Fate {
        let sent = self.send(at, std::slice::from_ref(&command.to_vec())).await;
        let deadline = Instant::now() + self.patience;
        match sent {
            Ok(()) => self.receive(at, deadline).await,
            Err(fate) => fate,
        }
    }

    /// Sends several commands at once, and passes each outcome to `each` as it arrives.
    pub(crate) async fn pipeline(
        &mut self,
        key: &str,
        commands: &[Vec<String>],
        mut each: impl FnMut(usize, Fate),
    ) -> Option<Fate> {
        let at = self.choose(key);
        if let Err(fate) = self.send(&at, commands).await {
            self.learn(key, &at, &fate);
            for number in 0..commands.len() {
                each(number, fate.clone());
            }
            return Some(fate);
        }
        let deadline = Instant::now() + self.patience;
        let mut last = None;
        for number in 0..commands.len() {
            let fate = match &last {
                // A broken connection delivers no more replies.
                Some(Fate::Unknown(why)) if !self.connections.contains_key(&at) => Fate::Unknown(why.clone()),
                _ => self.receive(&at, deadline).await,
            };
            self.learn(key, &at, &fate);
            each(number, fate.clone());
            last = Some(fate);
        }
        last
    }

    /// Runs `commands` between MULTI and EXEC. If one is rejected while it is queued, returns that error.
    pub(crate) async fn transact(&mut self, key: &str, commands: &[Vec<String>]) -> Fate {
        let mut fates = Vec::new();
        self.pipeline(key, &in_transaction(commands), |_, fate| fates.push(fate)).await;
        let fate = transaction_fate(&fates);
        if let Fate::Refused(error) = &fate {
            self.leaders.extend(parse_moved(error));
        }
        fate
    }

    /// Sends a command, and closes the connection if no reply has arrived within `after`. Returns `None` in that case.
    pub(crate) async fn attempt_and_quit(
        &mut self,
        key: &str,
        command: &[String],
        after: Duration,
    ) -> Option<Fate> {
        let at = self.choose(key);
        if let Err(fate) = self.send(&at, std::slice::from_ref(&command.to_vec())).await {
            self.learn(key, &at, &fate);
            return Some(fate);
        }
        let connection = self.connections.get_mut(&at)?;
        let fate = match timeout(after, connection.receive()).await {
            Err(_) => {
                self.connections.remove(&at);
                return None;
            }
            Ok(answer) => Fate::of(answer.map_err(ReadError::into_io)),
        };
        self.learn(key, &at, &fate);
        Some(fate)
    }

    /// Retries an idempotent command until it succeeds, or gets an error reply that is neither transient nor `OOM`.
    pub(crate) async fn insist(&mut self, key: &str, command: &[String]) -> Result<Value, ErrorReply> {
        loop {
            match self.attempt(key, command).await {
                Fate::Done(value) => return Ok(value),
                Fate::Refused(error) if !self.is_worth_repeating(&error) => return Err(ErrorReply(error)),
                Fate::Refused(error) if parse_moved(&error).is_some() => {}
                _ => sleep(Duration::from_millis(20)).await,
            }
        }
    }

    /// Whether a client that must get through repeats its command after `error`. A node frees memory and connections only a
    /// while after a fault has ended.
    pub(super) fn is_worth_repeating(&self, error: &str) -> bool {
        is_passing(error)
            || ErrorKind::of(error) == ErrorKind::OutOfMemory
            || self.competes_for_connections && error.starts_with("ERR max number of clients")
    }

    /// Where the next call on `key` goes, if a leader is known.
    pub(crate) fn leader_of(&self, key: &str) -> Option<String> {
        self.leaders.get(&key_slot(key)).cloned()
    }

    /// Drops all connections, as a restarting client would.
    pub(crate) fn disconnect(&mut self) {
        self.connections.clear();
    }

    fn choose(&mut self, key: &str) -> String {
        if let Some(name) = self.primary_name.as_mut().filter(|name| name.has_changed().unwrap_or(false)) {
            self.nodes.clone_from(&name.borrow_and_update());
            self.leaders.clear();
        }
        let known = self.leaders.get(&key_slot(key));
        match known {
            Some(at) if !(self.readonly || self.strays && self.rng.random_ratio(1, 40)) => at.clone(),
            _ => {
                let is_silent = |node| self.silent.as_ref().is_some_and(|silent| silent.contains_key(node));
                let nodes: Vec<&String> = self.nodes.iter().filter(|node| !is_silent(*node)).collect();
                nodes[self.rng.random_range(0..nodes.len())].clone()
            }
        }
    }

    fn learn(&mut self, key: &str, at: &str, fate: &Fate) {
        let slot = key_slot(key);
        match fate {
            Fate::Done(_) if self.readonly => {}
            Fate::Done(_) => {
                self.leaders.insert(slot, at.to_owned());
            }
            Fate::Refused(error) => match parse_moved(error) {
                Some((moved, to)) => {
                    self.leaders.insert(moved, to);
                }
                None => {
                    self.leaders.remove(&slot);
                }
            },
            // The node may be down, so forget all slots that it was believed to lead.
            Fate::Unknown(_) | Fate::Unreachable => self.leaders.retain(|_, leader| leader != at),
        }
    }

    async fn connect(&mut self, at: &str) -> io::Result<()> {
        if self.connections.contains_key(at) {
            return Ok(());
        }
        let to = if self.plain { plain_address(at) } else { at.to_owned() };
        let dialed = timeout(self.patience.min(CONNECT_MAX), dial(&self.grid, &to)).await;
        let stream = dialed.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        let mut connection = Connection::new(stream);
        let greeting = match self.database {
            0 => self.readonly.then(|| vec!["READONLY".to_owned()]),
            database => Some(vec!["SELECT".to_owned(), database.to_string()]),
        };
        if let Some(greeting) = greeting {
            let hello = async {
                connection.send(&greeting).await?;
                connection.receive().await.map_err(ReadError::into_io)
            };
            let answer = timeout(self.patience, hello).await;
            if matches!(answer.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??, Value::Error(_)) {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
        }
        self.connections.insert(at.to_owned(), connection);
        Ok(())
    }

    async fn send(&mut self, at: &str, commands: &[Vec<impl AsRef<[u8]>>]) -> Result<(), Fate> {
        if self.connect(at).await.is_err() {
            return Err(Fate::Unreachable);
        }
        let Some(connection) = self.connections.get_mut(at) else { return Err(Fate::Unreachable) };
        self.has_refusal = false;
        let mut request = Vec::with_capacity(256);
        commands.iter().for_each(|command| encode_command(command, &mut request));
        match timeout(self.patience, connection.write(&request)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => {
                self.connections.remove(at);
                Err(Fate::Unknown(format!("{at}: {error}")))
            }
            Err(_) => {
                self.connections.remove(at);
                Err(Fate::Unknown(format!("{at}: could not be sent in time")))
            }
        }
    }

    async fn receive(&mut self, at: &str, deadline: Instant) -> Fate {
        let Some(connection) = self.connections.get_mut(at) else {
            return Fate::Unknown(format!("{at}: no connection any more"));
        };
        match timeout_at(deadline, connection.receive()).await {
            Ok(answer) => {
                if answer.is_err() {
                    self.connections.remove(at);
                }
                let fate = Fate::of(answer.map_err(ReadError::into_io));
                if let (Some(recorder), Fate::Refused(error)) = (&self.recorder, &fate) {
                    let is_consequence = self.has_refusal && error.starts_with(BEHIND_FAILED_WRITE);
                    if !is_consequence {
                        recorder.note_error(at, error);
                    }
                    self.has_refusal = true;
                }
                match fate {
                    Fate::Refused(error)
                        if self.primary_name.is_some() && ErrorKind::of(&error) == ErrorKind::ReadOnly =>
                    {
                        Fate::Refused(format!("TRYAGAIN {error}"))
                    }
                    fate => fate,
                }
            }
            Err(_) => {
                self.connections.remove(at);
                Fate::Unknown(format!("{at}: no answer in time"))
            }
        }
    }
}

/// Puts `commands` between MULTI and EXEC.
pub(super) fn in_transaction(commands: &[Vec<String>]) -> Vec<Vec<String>> {
    [&[vec!["MULTI".to_owned()]], commands, &[vec!["EXEC".to_owned()]]].concat()
}

/// The outcome of a transaction, given those of its commands from MULTI to EXEC.
pub(super) fn transaction_fate(fates: &[Fate]) -> Fate {
    let decisive = match fates {
        // MULTI was rejected, so the commands may have run one by one.
        [Fate::Refused(error), ..] => return Fate::Unknown(error.clone()),
        [.., Fate::Refused(_)] => fates.iter().find(|fate| matches!(fate, Fate::Refused(_))),
        _ => fates.last(),
    };
    decisive.cloned().unwrap_or(Fate::Unreachable)
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, rc::Rc};

    use super::*;
    use crate::world::{World, trace::Trace};

    #[test]
    fn a_node_that_timed_out_is_avoided_for_a_while() {
        let mut world = World::new(1, Trace::default());
        let [off, killed] =
            ["n1", "n2"].map(|name| world.add_node(name, |_| std::future::pending::<io::Result<()>>()));
        world.power_off(off);
        world.kill(killed);
        let mut client = Client::new(vec!["n1:1".to_owned(), "n2:1".to_owned()], world.grid.clone(), 1);
        client.avoid_silent_nodes();
        let timeouts = Rc::new(Cell::new(0));
        let count = timeouts.clone();
        world.add_client("c1", async move {
            loop {
                let began = Instant::now();
                client.attempt("k", &["PING"]).await;
                count.set(count.get() + u32::from(began.elapsed() >= Duration::from_millis(400)));
            }
        });
        for (until, expected) in [(AVOID_FOR, 1), (AVOID_FOR * 2, 2)] {
            while world.now() < until {
                world.step().unwrap();
            }
            assert_eq!(timeouts.get(), expected);
        }
    }
}
