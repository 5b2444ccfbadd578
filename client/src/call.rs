//! The retry loop of a call: routing, classifying replies, and backoff.

use crate::command::{Args, Repeat, Target, Unit};
use crate::connection::{Broken, Connection, NotAfter, OpenError};
use crate::error::{Error, ServerError};
use crate::keyless::SCRIPTS;
use crate::nodes::Lent;
use crate::router::Router;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use weir_env::time::{Instant, sleep_until, timeout_at};
use weir_resp::{ErrorKind, Value};

/// An attempt that takes this long triggers a refresh of the slot map.
const SLOW: Duration = Duration::from_secs(1);

/// The classification of a reply.
#[derive(Debug, PartialEq)]
pub(crate) enum Verdict {
    /// The command was applied or permanently rejected.
    Final,
    /// Redirected to another node. `for_good` is `true` for `MOVED` and `false` for `ASK`.
    Elsewhere { slot: u16, addr: String, for_good: bool },
    /// Rejected with a transient error.
    Later(String),
    /// The server does not know whether the command was applied.
    Unknown(String),
    /// Rejected because the connection's session has ended. A new connection gets a new one.
    NoSession,
}

/// The time limits of a call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) deadline: Instant,
    /// No attempt is sent after this.
    pub(crate) not_after: Option<NotAfter>,
}

impl Router {
    /// Runs a unit, following redirects and retrying, and returns one reply per command.
    pub(crate) async fn run(self: &Arc<Self>, unit: &Unit, limits: Limits) -> Result<Vec<Value>, Error> {
        Call::new(self, unit, limits).run().await
    }

    /// Like [`Router::run`], but also returns the kind of the error reply that ended the call.
    pub(crate) async fn run_with_rejection(
        self: &Arc<Self>,
        unit: &Unit,
        limits: Limits,
    ) -> (Result<Vec<Value>, Error>, Option<ErrorKind>) {
        let mut call = Call::new(self, unit, limits);
        let result = call.run().await;
        (result, call.rejection)
    }

    /// Like [`Router::run`], but uses dedicated connections, and returns the one on which the unit succeeded.
    pub(crate) async fn run_dedicated(self: &Arc<Self>, unit: &Unit, limits: Limits) -> Result<Lent, Error> {
        let mut call = Call { keep_connection: true, ..Call::new(self, unit, limits) };
        call.run().await?;
        call.kept.ok_or(Error::Closed)
    }
}

struct Call<'a> {
    inner: &'a Arc<Router>,
    unit: &'a Unit,
    limits: Limits,
    started: Instant,
    attempts: u32,
    /// The failure of an earlier attempt that may have been applied.
    doubtful: Option<String>,
    /// The kind of the error reply that ended the call.
    rejection: Option<ErrorKind>,
    /// The `EVAL` that replaces the unit after `NOSCRIPT`.
    by_source: Option<Bytes>,
    keep_connection: bool,
    /// With `keep_connection`, the connection of the last attempt.
    kept: Option<Lent>,
}

/// The result of one attempt.
enum Attempt {
    Answered(Vec<Value>),
    NotSent(String),
    Lost(String),
    Never(Error),
    /// The connection was retired, because its session has ended or is about to.
    NoSession,
}

impl<'a> Call<'a> {
    fn new(inner: &'a Arc<Router>, unit: &'a Unit, limits: Limits) -> Call<'a> {
        Call {
            inner,
            unit,
            limits,
            started: Instant::now(),
            attempts: 0,
            doubtful: None,
            rejection: None,
            by_source: None,
            keep_connection: false,
            kept: None,
        }
    }

    async fn run(&mut self) -> Result<Vec<Value>, Error> {
        let result = self.retry().await;
        self.inner.options.observer.called(
            self.unit.name,
            self.started.elapsed(),
            result.as_ref().map(|_| ()),
        );
        result
    }

    async fn retry(&mut self) -> Result<Vec<Value>, Error> {
        let slot = self.inner.slot_of(self.unit)?;
        let mut asking: Option<Arc<str>> = None;
        let mut avoid: Option<Arc<str>> = None;
        let mut patience = self.inner.options.attempt_timeout;
        let mut has_renewed = false;
        loop {
            let began = Instant::now();
            self.attempts += 1;
            let ask = asking.is_some();
            let at = match asking.take() {
                Some(at) => at,
                None => self.inner.choose(slot, avoid.take().as_ref()),
            };
            let why = match self.attempt(&at, slot, ask, patience).await {
                // This follows every change of a leader, so it is not reported as a retry.
                Attempt::NoSession if !std::mem::replace(&mut has_renewed, true) => {
                    self.attempts -= 1;
                    continue;
                }
                Attempt::NoSession => format!("{at}: the leader has changed"),
                Attempt::Answered(values) => match self.verdict(&values) {
                    Verdict::Final
                        if self.by_source.is_none()
                            && lacks_script(&values)
                            && let Some(eval) = &self.unit.on_noscript =>
                    {
                        self.by_source = Some(eval.unit().frame);
                        continue;
                    }
                    Verdict::Final | Verdict::NoSession => {
                        self.rejection = values.last().and_then(ErrorKind::of_value);
                        let values = self.finish(values)?;
                        // ASK redirects only this command, so the slot map is not updated for it.
                        if let Some(slot) = slot
                            && !ask
                        {
                            self.inner.served(slot, &at);
                        }
                        return Ok(values);
                    }
                    Verdict::Elsewhere { slot, addr, for_good } => {
                        self.inner.options.observer.redirected(self.unit.name, &addr);
                        if for_good {
                            self.inner.topology.write().moved(slot, &addr);
                            self.inner.ask_for_map();
                        } else {
                            asking = Some(addr.as_str().into());
                        }
                        if self.attempts == 1 {
                            continue;
                        }
                        format!("{at} redirected to {addr}")
                    }
                    Verdict::Later(why) => {
                        self.inner.options.observer.rejected_transiently(&ErrorKind::of(&why));
                        self.inner.ask_for_map();
                        // Without a new slot map, nothing else leads away from an isolated node.
                        avoid = (!self.inner.options.discovers()).then(|| at.clone());
                        format!("{at}: {why}")
                    }
                    Verdict::Unknown(why) => {
                        self.inner.ask_for_map();
                        self.doubt(format!("{at}: {why}"))?
                    }
                },
                Attempt::NotSent(why) => {
                    self.inner.ask_for_map();
                    avoid = Some(at);
                    why
                }
                Attempt::Lost(why) => {
                    // The node may only be slow, and would then miss the same timeout every time.
                    if began.elapsed() >= patience + self.unit.block.unwrap_or_default() {
                        patience *= 2;
                    }
                    self.inner.ask_for_map();
                    avoid = Some(at);
                    self.doubt(why)?
                }
                Attempt::Never(error) => return Err(self.end(error)),
            };
            self.pause(why).await?;
        }
    }

    /// Sends the unit to one node, once.
    async fn attempt(&mut self, at: &Arc<str>, slot: Option<u16>, ask: bool, patience: Duration) -> Attempt {
        let inner = self.inner;
        self.kept = None;
        let now = Instant::now();
        if now >= self.limits.deadline {
            return Attempt::NotSent("deadline exceeded".into());
        }
        // A command that cannot be retried waits until the call's deadline, because a late reply is better than an
        // unknown outcome.
        let patience = match self.unit.repeat {
            Repeat::Read | Repeat::Idempotent => now + patience + self.unit.block.unwrap_or_default(),
            Repeat::NotDone => self.limits.deadline,
        };
        let until = patience.min(self.limits.deadline);
        let failed = |error| match error {
            OpenError::Later(why) => Attempt::NotSent(format!("{at}: {why}")),
            OpenError::Never(error) => Attempt::Never(error),
        };
        let no_connection = || Attempt::NotSent(format!("{at}: timed out waiting for a connection"));
        let (connection, lent) = if self.unit.block.is_some() || self.keep_connection {
            match timeout_at(until, inner.nodes.lend(at)).await {
                Ok(Ok(lent)) => (lent.connection.clone(), Some(lent)),
                Ok(Err(error)) => return failed(error),
                Err(_) => return no_connection(),
            }
        } else {
            match timeout_at(until, inner.nodes.shared(at)).await {
                Ok(Ok(connection)) => (connection, None),
                Ok(Err(error)) => return failed(error),
                Err(_) => return no_connection(),
            }
        };
        if inner.must_avoid(&connection) {
            // The next handshake tells whether it has been promoted.
            inner.nodes.set_aside(&connection).await;
            return Attempt::NotSent(format!("{at} is a standby"));
        }
        let is_write = self.unit.repeat != Repeat::Read;
        let guessed =
            (is_write && self.unit.target == Target::Any).then(|| inner.guess_written_slots(self.unit));
        let slots = guessed.as_deref().unwrap_or(slot.as_slice());
        // The transaction of a watch follows on the same connection.
        if (is_write || self.keep_connection)
            && let Err(failed) = self.revoke_unanswered(&connection, slots, until).await
        {
            return failed;
        }
        let sent = is_write.then(|| inner.writes.begin(slots, connection.session()));
        let frame = self.by_source.as_ref().unwrap_or(&self.unit.frame);
        let frame = if ask { asking(frame) } else { frame.clone() };
        let replies = self.unit.replies + usize::from(ask);
        let answer = {
            let call = connection.call(frame, replies, self.limits.not_after, until);
            let mut call = std::pin::pin!(call);
            tokio::select! {
                biased;
                answer = &mut call => answer,
                () = sleep_until(now + SLOW + self.unit.block.unwrap_or_default()) => {
                    inner.ask_for_map();
                    call.await
                }
            }
        };
        let verdict = answer.as_deref().ok().map(verdict);
        let may_run_later = match &answer {
            Ok(_) => matches!(verdict, Some(Verdict::Unknown(_))),
            Err(broken) => !matches!(broken, Broken::NotSent(_)),
        };
        match sent {
            Some(sent) if !may_run_later => sent.settle(),
            unanswered => drop(unanswered),
        }
        match answer {
            Ok(_) if verdict == Some(Verdict::NoSession) && connection.session().is_some() => {
                inner.nodes.renew_sessions(&connection).await;
                Attempt::NoSession
            }
            Ok(mut values) => {
                match lent {
                    Some(_) if may_run_later => {}
                    Some(lent) if !self.keep_connection => lent.put_back(),
                    lent => self.kept = lent,
                }
                if ask {
                    values.remove(0);
                }
                Attempt::Answered(values)
            }
            Err(broken) => {
                // The connection may be dead even if it has reported no error.
                inner.nodes.set_aside(&connection).await;
                match broken {
                    Broken::NotSent(why) => Attempt::NotSent(why),
                    Broken::Lost(why) => Attempt::Lost(why),
                    Broken::Garbage(detail) if self.unit.repeat == Repeat::Read => {
                        Attempt::Never(Error::Protocol { addr: at.to_string(), detail })
                    }
                    Broken::Garbage(why) => Attempt::Lost(why),
                }
            }
        }
    }

    /// Makes sure that no earlier write to `slots` that got no reply can still take effect.
    async fn revoke_unanswered(
        &self,
        connection: &Connection,
        slots: &[u16],
        until: Instant,
    ) -> Result<(), Attempt> {
        let inner = self.inner;
        let _turn = match slots.len() >= usize::from(crate::SLOTS) {
            true => Some(timeout_at(until, inner.writes.revoking_all.lock()).await.map_err(|_| {
                Attempt::NotSent("timed out waiting for the revocation of earlier writes".into())
            })?),
            false => None,
        };
        while let revocations = inner.writes.to_revoke(slots)
            && !revocations.is_empty()
        {
            if revocations.iter().any(|(_, session)| Some(*session) == connection.session()) {
                inner.nodes.renew_sessions(connection).await;
                return Err(Attempt::NoSession);
            }
            let mut frame = Vec::new();
            revocations.iter().for_each(|(slot, session)| session.revoke(*slot).args.encode(&mut frame));
            // It is safe to repeat, so it need not wait as long as the write may.
            let until = until.min(Instant::now() + inner.options.attempt_timeout * self.attempts.max(1));
            let replies = match connection.call(frame.into(), revocations.len(), None, until).await {
                Ok(replies) => replies,
                Err(broken) => {
                    inner.nodes.set_aside(connection).await;
                    return Err(Attempt::NotSent(broken.to_string()));
                }
            };
            let mut refusal = None;
            for ((slot, session), reply) in revocations.into_iter().zip(replies) {
                match verdict(std::slice::from_ref(&reply)) {
                    // A permanent error comes from a cluster that has no sessions yet.
                    Verdict::Final => inner.writes.revoked(slot, session),
                    // The write itself has not been sent.
                    Verdict::Unknown(why) => refusal = Some(Attempt::NotSent(why)),
                    _ => refusal = Some(Attempt::Answered(vec![reply])),
                }
            }
            refusal.map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    /// A script that returns an error keeps its writes, whatever the code of that error, and so must not run again.
    fn verdict(&self, values: &[Value]) -> Verdict {
        match verdict(values) {
            Verdict::Later(text)
                if self.unit.repeat == Repeat::NotDone && may_be_from_script(&text, self.unit) =>
            {
                Verdict::Final
            }
            other => other,
        }
    }

    /// Records that the command may have been applied. Fails unless it is safe to retry.
    fn doubt(&mut self, why: String) -> Result<String, Error> {
        match self.unit.repeat {
            Repeat::NotDone => Err(Error::unknown(why)),
            Repeat::Read | Repeat::Idempotent => {
                self.doubtful = Some(why.clone());
                Ok(why)
            }
        }
    }

    /// Waits before the next attempt.
    async fn pause(&self, why: String) -> Result<(), Error> {
        let pause = self.inner.backoff(self.attempts);
        let until = Instant::now() + pause;
        let over = |bound: NotAfter| bound.is_over(&*self.inner.options.env.clock);
        let given_up = |last| Err(self.end(Error::Unavailable { waited: self.started.elapsed(), last }));
        if until >= self.limits.deadline || self.limits.not_after.is_some_and(over) {
            return given_up(why);
        }
        self.inner.options.observer.retried(self.unit.name, &why, pause);
        tracing::debug!(target: "weir_client", command = self.unit.name, why, ?pause, "retrying command");
        sleep_until(until).await;
        // Timers tick in whole milliseconds: a pause that was to end just before the deadline may end on it.
        if Instant::now() >= self.limits.deadline { given_up(why) } else { Ok(()) }
    }

    /// Returns `error`, or [`Error::Unknown`] if an earlier attempt of a write may have been applied.
    fn end(&self, error: Error) -> Error {
        match &self.doubtful {
            Some(why) if self.unit.repeat == Repeat::Idempotent => {
                Error::unknown(format!("{why}; then {error}"))
            }
            _ => error,
        }
    }

    fn finish(&self, values: Vec<Value>) -> Result<Vec<Value>, Error> {
        match values.last() {
            Some(Value::Error(_)) if self.unit.guarded => self.guard_error(&values).map_or(Ok(values), Err),
            Some(Value::Error(text)) => Err(self.end(rejected(text))),
            _ => Ok(values),
        }
    }

    /// Returns the error of a guarded transaction that did not run, or `None` if the guard's reply is conclusive.
    fn guard_error(&self, values: &[Value]) -> Option<Error> {
        // If a command was rejected while it was queued, `EXEC` does not repeat the reason.
        let (at, text) = values.iter().enumerate().find_map(|(at, value)| Some((at, value.error()?)))?;
        let error = rejected(text);
        if at == 0 && self.unit.repeat != Repeat::Read {
            self.inner.multi_allowed.store(false, Ordering::Relaxed);
            return Some(Error::unknown(format!(
                "MULTI failed, so its commands may have run unguarded: {error}"
            )));
        }
        match error.server().map(ServerError::kind) {
            Some(ErrorKind::Settled) => None,
            // After a lost reply, the group may have committed the transaction and forgotten its receipts.
            Some(ErrorKind::Stale) if self.doubtful.is_none() => None,
            _ => Some(self.end(error)),
        }
    }
}

/// Converts a final error reply.
pub(crate) fn rejected(text: &[u8]) -> Error {
    let error = ServerError::new(text);
    let about_users = matches!(error.code(), "NOAUTH" | "WRONGPASS" | "NOPERM");
    if about_users { Error::Auth(error) } else { Error::Server(error) }
}

/// Whether `unit` is a script that could have returned this error itself.
fn may_be_from_script(error: &str, unit: &Unit) -> bool {
    const BUSY_SERVER: [&str; 2] = ["BUSY too many commands", "BUSY Redis is busy"];
    let name = unit.frame.split(|byte| *byte == b'\n').nth(2).unwrap_or_default().trim_ascii();
    if !SCRIPTS.iter().any(|script| name.eq_ignore_ascii_case(script.as_bytes())) {
        return false;
    }
    match error.split(' ').next().unwrap_or_default() {
        "BUSY" => !BUSY_SERVER.iter().any(|text| error.starts_with(text)),
        // The server has too many texts for the other codes.
        code => {
            let frame =
                unit.on_noscript.as_ref().map_or_else(|| unit.frame.clone(), |eval| eval.unit().frame);
            frame.windows(code.len()).any(|word| word == code.as_bytes())
        }
    }
}

fn lacks_script(values: &[Value]) -> bool {
    values.last().and_then(ErrorKind::of_value) == Some(ErrorKind::NoScript)
}

/// Prefixes a unit with `ASKING`. One is enough for a transaction, because `MULTI` preserves the flag.
fn asking(unit: &[u8]) -> Bytes {
    let mut frame = Vec::with_capacity(unit.len() + 16);
    Args::default().push("ASKING").encode(&mut frame);
    frame.extend_from_slice(unit);
    frame.into()
}

/// Classifies a unit by its last reply. A transaction that was aborted because a queued command was
/// redirected counts as that redirect.
pub(crate) fn verdict(values: &[Value]) -> Verdict {
    let Some(Value::Error(last)) = values.last() else { return Verdict::Final };
    if last.starts_with(b"EXECABORT") {
        let early = values.iter().filter_map(Value::error).map(|text| of_error(text));
        return early.into_iter().find(|verdict| *verdict != Verdict::Final).unwrap_or(Verdict::Final);
    }
    of_error(last)
}

fn of_error(text: &[u8]) -> Verdict {
    let text = String::from_utf8_lossy(text);
    let mut words = text.split(' ');
    let code = words.next().unwrap_or_default();
    match code {
        "MOVED" | "ASK" => {
            let slot = words.next().and_then(|slot| slot.parse().ok()).filter(|slot| *slot < crate::SLOTS);
            // Redis omits the host if it does not know it. The call then waits for a new slot map.
            let addr = words.next().filter(|addr| !addr.starts_with(':') && addr.contains(':'));
            match (slot, addr) {
                (Some(slot), Some(addr)) => {
                    Verdict::Elsewhere { slot, addr: addr.to_owned(), for_good: code == "MOVED" }
                }
                _ => Verdict::Later(text.into_owned()),
            }
        }
        "TRYAGAIN" | "CLUSTERDOWN" | "LOADING" | "BUSY" | "MASTERDOWN" | "READONLY" => {
            Verdict::Later(text.into_owned())
        }
        "UNKNOWN" => Verdict::Unknown(text.into_owned()),
        "NOSESSION" => Verdict::NoSession,
        _ => Verdict::Final,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(text: &'static str) -> Value {
        Value::Error(Bytes::from_static(text.as_bytes()))
    }

    #[test]
    fn each_error_has_one_meaning() {
        let elsewhere =
            |addr: &str, for_good| Verdict::Elsewhere { slot: 5, addr: addr.to_owned(), for_good };
        for (text, meaning) in [
            ("MOVED 5 h:1", elsewhere("h:1", true)),
            ("ASK 5 [::1]:1", elsewhere("[::1]:1", false)),
            ("MOVED 5 :1", Verdict::Later("MOVED 5 :1".into())),
            ("MOVED", Verdict::Later("MOVED".into())),
            ("MOVED 99999 h:1", Verdict::Later("MOVED 99999 h:1".into())),
            ("CLUSTERDOWN x", Verdict::Later("CLUSTERDOWN x".into())),
            ("UNKNOWN x", Verdict::Unknown("UNKNOWN x".into())),
            ("ERR x", Verdict::Final),
            ("", Verdict::Final),
        ] {
            assert_eq!(verdict(&[error(text)]), meaning, "{text}");
        }
    }

    #[test]
    fn a_transaction_means_what_stopped_it() {
        let ok = || Value::Simple(Bytes::from_static(b"OK"));
        let aborted = || error("EXECABORT Transaction discarded because of previous errors.");
        let moved = Verdict::Elsewhere { slot: 1, addr: "h:1".into(), for_good: true };
        assert_eq!(verdict(&[ok(), error("MOVED 1 h:1"), aborted()]), moved);
        assert_eq!(verdict(&[ok(), error("OOM x"), aborted()]), Verdict::Final);
        assert_eq!(verdict(&[ok(), ok(), Value::Array(vec![error("WRONGTYPE x")])]), Verdict::Final);
        assert_eq!(verdict(&[ok(), ok(), error("UNKNOWN x")]), Verdict::Unknown("UNKNOWN x".into()));
    }
}
