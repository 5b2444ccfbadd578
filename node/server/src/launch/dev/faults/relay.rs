//! Relays one client's connection to a node, and injects the faults that the schedule chooses.

use super::cluster::Server;
use super::injector::{Injector, Withhold};
use super::jobs::{self, Jobs};
use super::ledger::short;
use super::requests::{Acknowledgement, Expected, Operation, Requests, StreamUse};
use super::schedule::Fault;
use bytes::{Buf, Bytes, BytesMut};
use futures_util::future::{FutureExt, OptionFuture};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use weir_env::time::{Instant, sleep, sleep_until};
use weir_env::{BoxFuture, BoxStream};
use weir_resp::{Decoder, Value, decode_value, encode_command, value_end};
use weir_stream::Database;

/// The relay stops reading from one end while this much waits for the other.
const WAITING_BYTES_MAX: usize = 1 << 20;
const READ_BYTES: usize = 64 << 10;

pub(super) struct Relay {
    injector: Arc<Injector>,
    node: usize,
    requests: Requests,
    decoder: Decoder,
    /// The client's bytes from the start of the next command.
    from_client: BytesMut,
    /// The part of those that the decoder has not consumed.
    undecoded: BytesMut,
    /// Commands are no longer followed, and meet no faults.
    is_unpaired: bool,
    steps: VecDeque<Step>,
    /// No step is taken until this is ready.
    pause: Option<BoxFuture<'static, Option<Jobs>>>,
    /// The jobs that the flush in progress deletes, if it succeeds.
    flushed_jobs: Option<Jobs>,
    to_server: BytesMut,
    /// One element for each reply that the node owes.
    awaited: VecDeque<Awaited>,
    from_server: BytesMut,
    hold: Option<Hold>,
    to_client: BytesMut,
}

/// What to do next with the client's requests.
enum Step {
    Send(Bytes, Option<Awaited>),
    Pause(Duration),
    /// Records the jobs that a flush is about to delete.
    Flush(Option<Database>),
    Withhold(Withhold),
}

enum Awaited {
    Client(Expected),
    /// The reply to the relay's own command, which has released a job. The text describes that.
    Release(String, StreamUse),
}

/// Replies that are being kept from the client.
struct Hold {
    until: Instant,
    /// The connection is then closed, and the replies are lost.
    is_loss: bool,
    bytes: BytesMut,
    results: Vec<(Operation, Value)>,
}

impl Relay {
    pub(super) fn new(injector: Arc<Injector>, server: &Server) -> Relay {
        Relay {
            injector,
            node: server.node,
            requests: Requests::new(server.zero),
            decoder: Decoder::default(),
            from_client: BytesMut::new(),
            undecoded: BytesMut::new(),
            is_unpaired: false,
            steps: VecDeque::new(),
            pause: None,
            flushed_jobs: None,
            to_server: BytesMut::new(),
            awaited: VecDeque::new(),
            from_server: BytesMut::new(),
            hold: None,
            to_client: BytesMut::new(),
        }
    }

    pub(super) async fn run(mut self, client: BoxStream, server: Server) {
        // A broken connection ends like a closed one.
        let _ = self.relay(client, server).await;
        self.note_unanswered();
    }

    async fn relay(
        &mut self,
        client: BoxStream,
        Server { stream, mut crashed, .. }: Server,
    ) -> io::Result<()> {
        let (mut client_reader, mut client_writer) = tokio::io::split(client);
        let (mut server_reader, mut server_writer) = tokio::io::split(stream);
        let (mut has_client_ended, mut has_server_ended) = (false, false);
        loop {
            self.take_steps();
            if has_client_ended && self.steps.is_empty() && self.to_server.is_empty() {
                server_writer.shutdown().await?;
            }
            if has_server_ended && self.hold.is_none() && self.to_client.is_empty() {
                return Ok(());
            }
            // The replies to the rest of a pipeline are lost too, and the report needs them.
            let is_awaited = |awaited: &Awaited| matches!(awaited, Awaited::Client(Expected::Result(_)));
            if self.hold.as_ref().is_some_and(|hold| hold.is_loss)
                && self.to_client.is_empty()
                && !self.awaited.iter().any(is_awaited)
            {
                return Ok(());
            }
            let unsent_bytes = self.to_client.len() + self.hold.as_ref().map_or(0, |hold| hold.bytes.len());
            let reads_server = !has_server_ended && unsent_bytes < WAITING_BYTES_MAX;
            let reads_client =
                !has_client_ended && self.steps.is_empty() && self.to_server.len() < WAITING_BYTES_MAX;
            let hold_end = self.hold.as_ref().map(|hold| hold.until);
            self.from_client.reserve(READ_BYTES / 4);
            // A large reply is parsed from its start after each read, so it needs large reads.
            self.from_server.reserve(self.from_server.len().max(READ_BYTES / 4));
            tokio::select! {
                biased;
                _ = crashed.changed() => return Ok(()),
                () = sleep_until(hold_end.unwrap_or_else(Instant::now)), if hold_end.is_some() => {
                    match self.hold.take_if(|hold| !hold.is_loss) {
                        Some(hold) => self.to_client.unsplit(hold.bytes),
                        None => return Ok(()),
                    }
                }
                Some(surveyed) = OptionFuture::from(self.pause.as_mut()) => {
                    self.pause = None;
                    self.flushed_jobs = surveyed.or_else(|| self.flushed_jobs.take());
                }
                written = client_writer.write(&self.to_client), if !self.to_client.is_empty() => self.to_client.advance(written?),
                written = server_writer.write(&self.to_server), if !self.to_server.is_empty() => match written {
                    Ok(bytes) => self.to_server.advance(bytes),
                    // The node has closed the connection, and its last reply may say why.
                    Err(_) => self.to_server.clear(),
                },
                read = server_reader.read_buf(&mut self.from_server), if reads_server => {
                    has_server_ended = read? == 0;
                    self.on_replies();
                }
                read = client_reader.read_buf(&mut self.from_client), if reads_client => match read? {
                    0 if self.hold.is_some() => return Ok(()),
                    // The client may have given up, or only closed its sending half.
                    0 => {
                        has_client_ended = true;
                        self.note_unanswered();
                    }
                    bytes => self.on_requests(bytes),
                },
            }
        }
    }

    /// Turns the complete commands in `from_client` into steps. Its last `new_bytes` have just arrived.
    fn on_requests(&mut self, new_bytes: usize) {
        if !self.is_unpaired {
            self.undecoded.extend_from_slice(&self.from_client[self.from_client.len() - new_bytes..]);
        }
        // The step before which a job can be released. It must not be inside a transaction.
        let mut outside = None;
        while !self.is_unpaired {
            let words = match self.decoder.next(&mut self.undecoded) {
                Ok(Some(words)) => words,
                Ok(None) => return,
                Err(_) => {
                    self.is_unpaired = true;
                    self.steps.push_back(Step::Send(Bytes::new(), Some(Awaited::Client(Expected::Unpaired))));
                    break;
                }
            };
            if !self.requests.is_in_transaction() {
                outside = Some(self.steps.len());
            }
            if let Some((at, acknowledgement)) =
                outside.zip(Acknowledgement::of(&words, self.requests.database()))
            {
                self.on_acknowledgement(at, acknowledgement);
            }
            let expected = self.requests.next(words);
            match &expected {
                Expected::Unpaired => self.is_unpaired = true,
                Expected::Flush(database) => self.steps.push_back(Step::Flush(*database)),
                Expected::Result(operation) => {
                    let reclaiming = operation.writes.iter().filter(|write| write.reclaims());
                    reclaiming.for_each(|write| self.injector.note_reclaimed(&write.key));
                }
                Expected::Other => {}
            }
            let command = self.from_client.split_to(self.from_client.len() - self.undecoded.len());
            self.steps.push_back(Step::Send(command.freeze(), Some(Awaited::Client(expected))));
        }
        self.steps.push_back(Step::Send(self.from_client.split().freeze(), None));
    }

    /// May insert a fault before the step `at`.
    fn on_acknowledgement(&mut self, at: usize, acknowledgement: Acknowledgement) {
        // Nothing after a loss is sent.
        if self.hold.as_ref().is_some_and(|hold| hold.is_loss)
            || self.steps.iter().any(|step| matches!(step, Step::Withhold(Withhold::Lose(_))))
        {
            return;
        }
        let Some((fault, duration)) = self.injector.before(&acknowledgement) else { return };
        let Acknowledgement { name, key, id, release, stream_use } = &acknowledgement;
        let (command, key, id) = (name.to_uppercase(), short(key), short(id.as_bytes()));
        if fault == Fault::LostAcknowledgement {
            self.injector.schedule.lock().note_struck(stream_use.clone());
            self.injector.schedule.lock().note_interrupted(name);
            self.injector
                .ledger
                .lock()
                .note_fault(fault, format!("the {command} of job {id} of {key} does not arrive"));
            return self.steps.insert(at, Step::Withhold(Withhold::Lose(duration)));
        }
        // A receipt is stale at once.
        if !acknowledgement.has_receipts() {
            self.steps.insert(at, Step::Pause(duration));
        }
        let mut bytes = Vec::new();
        encode_command(release, &mut bytes);
        let detail = format!("job {id} of {key} returns to its group before its {command} arrives");
        self.steps.insert(at, Step::Send(bytes.into(), Some(Awaited::Release(detail, stream_use.clone()))));
    }

    fn take_steps(&mut self) {
        while self.pause.is_none()
            && self.hold.as_ref().is_none_or(|hold| !hold.is_loss)
            // The commands before a flush may still finish jobs.
            && let Some(step) = self.steps.pop_front_if(|step| !matches!(step, Step::Flush(_)) || self.awaited.is_empty())
        {
            match step {
                Step::Send(bytes, awaited) => {
                    self.to_server.extend_from_slice(&bytes);
                    self.awaited.extend(awaited);
                }
                Step::Pause(duration) => self.pause = Some(Box::pin(sleep(duration).map(|()| None))),
                Step::Flush(database) => {
                    let cluster = self.injector.cluster.clone();
                    self.pause = Some(Box::pin(async move { Some(jobs::survey(&cluster, database).await) }));
                }
                Step::Withhold(withhold) => self.withhold(withhold),
            }
        }
    }

    /// Passes on the complete replies in `from_server`.
    fn on_replies(&mut self) {
        while !self.from_server.is_empty() {
            let end = match value_end(&self.from_server) {
                _ if matches!(self.awaited.front(), Some(Awaited::Client(Expected::Unpaired))) => {
                    let rest = self.from_server.split();
                    return self.deliver(&rest);
                }
                Ok(None) => return,
                Ok(Some(end)) => end,
                // A script can nest its reply deeper than the parser allows.
                Err(_) => {
                    self.awaited.push_front(Awaited::Client(Expected::Unpaired));
                    continue;
                }
            };
            let bytes = self.from_server.split_to(end);
            let value = || decode_value(&mut bytes.clone()).ok().flatten().unwrap_or(Value::Null);
            let is_push = bytes[0] == b'>';
            match self.awaited.pop_front_if(|_| !is_push) {
                Some(Awaited::Release(detail, stream_use)) => {
                    if value() == Value::Int(1)
                        || value().items().first().and_then(Value::bytes).is_some_and(|word| word == "ok")
                    {
                        self.injector.schedule.lock().note_struck(stream_use);
                        self.injector.ledger.lock().note_fault(Fault::RepeatedDelivery, detail);
                    }
                    continue;
                }
                Some(Awaited::Client(Expected::Result(operation))) => self.on_result(operation, value()),
                Some(Awaited::Client(Expected::Flush(database))) if value().error().is_none() => {
                    self.injector.note_flush(database, self.flushed_jobs.take().unwrap_or_default());
                }
                _ => {}
            }
            self.deliver(&bytes);
        }
    }

    fn on_result(&mut self, operation: Operation, reply: Value) {
        if reply.error().is_some_and(|text| text.starts_with(b"UNKNOWN")) {
            return self.injector.note_unanswered(operation, None);
        }
        if !operation.has_effect(&reply) {
            return;
        }
        self.injector.ledger.lock().note_applied(&operation, &reply);
        if self.hold.is_none()
            && let Some(withhold) = self.injector.after(&operation, self.node)
        {
            self.withhold(withhold);
        }
        if let Some(hold) = &mut self.hold {
            hold.results.push((operation, reply));
        }
    }

    fn withhold(&mut self, withhold: Withhold) {
        let (Withhold::Delay(duration) | Withhold::Lose(duration)) = withhold;
        let (until, bytes, results) = (Instant::now() + duration, BytesMut::new(), Vec::new());
        let hold = self.hold.get_or_insert(Hold { until, is_loss: false, bytes, results });
        hold.is_loss |= matches!(withhold, Withhold::Lose(_));
    }

    fn deliver(&mut self, bytes: &[u8]) {
        self.hold.as_mut().map_or(&mut self.to_client, |hold| &mut hold.bytes).extend_from_slice(bytes);
    }

    /// Records the operations whose results the client has not got.
    fn note_unanswered(&mut self) {
        for (operation, reply) in self.hold.take().into_iter().flat_map(|hold| hold.results) {
            self.injector.note_unanswered(operation, Some(reply));
        }
        for awaited in
            self.awaited.iter_mut().filter(|awaited| matches!(awaited, Awaited::Client(Expected::Result(_))))
        {
            if let Awaited::Client(Expected::Result(operation)) =
                std::mem::replace(awaited, Awaited::Client(Expected::Other))
            {
                self.injector.note_unanswered(operation, None);
            }
        }
    }
}
