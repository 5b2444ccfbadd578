//! Forwarded work as it is sent to a shard's leader.

use super::tracking::Tracking;
use super::{decode_start, encode};
use crate::routing::forward::error::ForwardError;
use crate::routing::forward::{Forwarded, Forwarder, Wait};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::ShardId;
use weir_env::time::Instant;
use weir_script::{Reach, Runnable};
use weir_shard::{SessionClaim, SessionId, Unblock};
use weir_stream::{Command, Condition, Database, Op, Query, Slot};

/// The commands of one call to one shard, in order.
#[derive(Serialize, Deserialize)]
pub(in crate::routing::forward) struct Request<'a> {
    shard: ShardId,
    jobs: Vec<Encoded<'a>>,
    /// If present, it is encoded after the other fields. That needs format level 4.
    #[serde(skip)]
    pub(in crate::routing::forward) tracking: Option<Tracking>,
}

/// The wire form of a [`Forwarded`]. Variant positions are permanent.
#[derive(Serialize, Deserialize)]
enum Encoded<'a> {
    Write(Cow<'a, Command>, Option<Within>),
    Read(Query, Option<Within>),
    Replicas {
        index: u64,
        wanted: u64,
        ms: Option<u64>,
    },
    Unblock {
        waiter: u64,
        error: bool,
    },
    Script(Script),
    Exec(Exec),
    Function(Bytes, Script),
    /// From format level 4 on: a script, or the named function, with its database.
    InDatabase(Database, Option<Bytes>, Script),
    /// From format level 4 on: a script with its SHA-1 in place of its text.
    Digest(Option<Database>, Script),
    /// From format level 7 on.
    Synced(u64),
    /// From format level 10 on.
    Revoke {
        session: u128,
        slot: u16,
    },
}

/// A transaction with scripts in it.
#[derive(Serialize, Deserialize)]
struct Exec {
    watched: Vec<(Bytes, u64)>,
    steps: Vec<Step>,
    reach: Reach,
}

#[derive(Serialize, Deserialize)]
enum Step {
    Op(Op),
    Script(Script),
    Function(Bytes, Script),
    /// This variant and the next need format level 4.
    InDatabase(Database, Option<Bytes>, Script),
    Check(Vec<Condition>),
}

/// A script, or the library of a function. The node that runs it looks up the user's permissions by name.
#[derive(Serialize, Deserialize)]
struct Script {
    text: Bytes,
    keys: Vec<Bytes>,
    args: Vec<Bytes>,
    read_only: bool,
    user: Bytes,
    reach: Reach,
}

/// The wire form of a [`Wait`]. It has a duration instead of a deadline, because the clocks of nodes differ.
#[derive(Serialize, Deserialize)]
struct Within {
    /// The timeout from when the request is sent, or `None` to wait forever.
    ms: Option<u64>,
    waiter: u64,
}

impl<'a> Request<'a> {
    /// Builds the request for `work`. With `by_digest`, scripts are sent as their SHA-1 instead of their text.
    pub(in crate::routing::forward) fn of(
        shard: ShardId,
        work: &'a [Forwarded],
        now: Instant,
        by_digest: bool,
    ) -> Self {
        let ms = |until: Option<Instant>| {
            until.map(|until| {
                u64::try_from(until.saturating_duration_since(now).as_millis()).unwrap_or(u64::MAX)
            })
        };
        let within = |wait: Wait| Within { ms: ms(wait.until), waiter: wait.waiter };
        let job = |work: &'a Forwarded| match work {
            Forwarded::Write(command, wait) => Encoded::Write(Cow::Borrowed(command), wait.map(within)),
            Forwarded::Read(query, wait) => Encoded::Read(query.clone(), wait.map(within)),
            Forwarded::Replicas { index, wanted, until } => {
                Encoded::Replicas { index: *index, wanted: *wanted as u64, ms: ms(*until) }
            }
            Forwarded::Synced(index) => Encoded::Synced(*index),
            Forwarded::Revoke { session, slot } => Encoded::Revoke { session: session.0, slot: slot.0 },
            Forwarded::Unblock { waiter, how } => {
                Encoded::Unblock { waiter: *waiter, error: *how == Unblock::Error }
            }
            Forwarded::Script(Runnable::Script(job)) if by_digest && job.source.function.is_none() => {
                Encoded::Digest(
                    job.database,
                    Script { text: job.source.sha.clone().into(), ..Script::of(job) },
                )
            }
            Forwarded::Script(Runnable::Script(job)) => match (job.database, function_of(job)) {
                (Some(database), function) => Encoded::InDatabase(database, function, Script::of(job)),
                (None, Some(name)) => Encoded::Function(name, Script::of(job)),
                (None, None) => Encoded::Script(Script::of(job)),
            },
            Forwarded::Script(Runnable::Exec(exec)) => {
                let step = |step: &weir_script::Step| match step {
                    weir_script::Step::Op(op) => Step::Op(op.clone()),
                    weir_script::Step::Script(job) => match (job.database, function_of(job)) {
                        (Some(database), function) => Step::InDatabase(database, function, Script::of(job)),
                        (None, Some(name)) => Step::Function(name, Script::of(job)),
                        (None, None) => Step::Script(Script::of(job)),
                    },
                    weir_script::Step::Check(conditions) => Step::Check(conditions.clone()),
                };
                let steps = exec.steps.iter().map(step).collect();
                Encoded::Exec(Exec { watched: exec.watched.clone(), steps, reach: exec.reach })
            }
        };
        Request { shard, jobs: work.iter().map(job).collect(), tracking: None }
    }

    pub(in crate::routing::forward) fn with_tracking(self, tracking: Option<Tracking>) -> Self {
        Request { tracking, ..self }
    }

    /// Resolves the request's scripts, users and deadlines on this node. `full` means that the caller is above `maxmemory`.
    ///
    /// # Errors
    /// A user or a script digest is unknown on this node, or a script is invalid.
    pub(in crate::routing::forward) fn into_work(
        self,
        now: Instant,
        forwarder: &Forwarder,
        full: bool,
    ) -> Result<(ShardId, Vec<Forwarded>), ForwardError> {
        let until = |ms: Option<u64>| ms.and_then(|ms| now.checked_add(Duration::from_millis(ms)));
        let wait = |within: Within| Wait { until: until(within.ms), waiter: within.waiter };
        let work =
            |job: Encoded<'_>| -> Result<Forwarded, ForwardError> {
                Ok(match job {
                    Encoded::Script(script) => {
                        Forwarded::Script(Runnable::Script(script.into_job(None, None, forwarder, full)?))
                    }
                    Encoded::Digest(database, script) => {
                        let known =
                            forwarder.scripts.find(&script.text, &forwarder.router.topology.map().scripts);
                        let job = script.with_source(
                            known.ok_or(ForwardError::UnknownScript)?,
                            database,
                            forwarder,
                            full,
                        )?;
                        Forwarded::Script(Runnable::Script(job))
                    }
                    Encoded::Function(name, library) => Forwarded::Script(Runnable::Script(
                        library.into_job(None, Some(&name), forwarder, full)?,
                    )),
                    Encoded::InDatabase(database, name, script) => Forwarded::Script(Runnable::Script(
                        script.into_job(Some(database), name.as_ref(), forwarder, full)?,
                    )),
                    Encoded::Exec(exec) => {
                        let step = |step| {
                            Ok::<_, ForwardError>(match step {
                                Step::Op(op) => weir_script::Step::Op(op),
                                Step::Check(conditions) => weir_script::Step::Check(conditions),
                                Step::InDatabase(database, name, script) => weir_script::Step::Script(
                                    script.into_job(Some(database), name.as_ref(), forwarder, full)?,
                                ),
                                Step::Script(script) => {
                                    weir_script::Step::Script(script.into_job(None, None, forwarder, full)?)
                                }
                                Step::Function(name, library) => weir_script::Step::Script(
                                    library.into_job(None, Some(&name), forwarder, full)?,
                                ),
                            })
                        };
                        let steps = exec.steps.into_iter().map(step).collect::<Result<_, _>>()?;
                        let exec = weir_script::Exec { watched: exec.watched, steps, reach: exec.reach };
                        Forwarded::Script(Runnable::Exec(Arc::new(exec)))
                    }
                    Encoded::Write(command, within) => {
                        Forwarded::Write(command.into_owned(), within.map(wait))
                    }
                    Encoded::Read(query, within) => Forwarded::Read(query, within.map(wait)),
                    Encoded::Replicas { index, wanted, ms } => {
                        Forwarded::Replicas { index, wanted: wanted as usize, until: until(ms) }
                    }
                    Encoded::Synced(index) => Forwarded::Synced(index),
                    Encoded::Revoke { session, slot } => {
                        Forwarded::Revoke { session: SessionId(session), slot: Slot(slot) }
                    }
                    Encoded::Unblock { waiter, error } => {
                        let how = if error { Unblock::Error } else { Unblock::Timeout };
                        Forwarded::Unblock { waiter, how }
                    }
                })
            };
        let mut all = Vec::with_capacity(self.jobs.len());
        for job in self.jobs {
            all.push(work(job)?);
        }
        Ok((self.shard, all))
    }

    pub(in crate::routing::forward) fn encode(&self) -> Bytes {
        let Some(tracking) = self.tracking else { return encode(self) };
        let session = tracking.session.map(|SessionClaim { id, term, migration }| (id.0, term, migration));
        encode(&(self, tracking, tracking.lacks_replica, session, tracking.seen_stalls))
    }

    pub(in crate::routing::forward) fn decode(bytes: &[u8]) -> Result<Self, ForwardError> {
        let (request, rest) = decode_start::<Self>(bytes)?;
        if rest.is_empty() {
            return Ok(request);
        }
        let (mut tracking, rest) = postcard::take_from_bytes::<Tracking>(rest)
            .map_err(|error| ForwardError::Malformed(error.into()))?;
        // Versions before 0.1.4 neither send nor read this byte.
        tracking.lacks_replica = rest.first() == Some(&1);
        // The same holds for the rest and versions before 0.1.5.
        if let [_, rest @ ..] = rest
            && !rest.is_empty()
        {
            let (session, seen_stalls): (Option<_>, _) =
                postcard::from_bytes(rest).map_err(|error| ForwardError::Malformed(error.into()))?;
            tracking.session =
                session.map(|(id, term, migration)| SessionClaim { id: SessionId(id), term, migration });
            tracking.seen_stalls = seen_stalls;
        }
        Ok(request.with_tracking(Some(tracking)))
    }
}

fn function_of(job: &weir_script::Invocation) -> Option<Bytes> {
    job.source.function.clone().map(Bytes::from)
}

impl Script {
    fn of(job: &weir_script::Invocation) -> Script {
        Script {
            text: job.source.text.clone(),
            keys: job.keys.clone(),
            args: job.args.clone(),
            read_only: job.read_only || job.source.no_writes,
            user: job.user.name.clone(),
            reach: job.reach,
        }
    }

    fn into_job(
        self,
        database: Option<Database>,
        function: Option<&Bytes>,
        forwarder: &Forwarder,
        full: bool,
    ) -> Result<Arc<weir_script::Invocation>, ForwardError> {
        let map = forwarder.router.topology.map();
        let source = match function {
            None => {
                forwarder.scripts.remember(&self.text, &map.scripts).map_err(ForwardError::InvalidScript)?
            }
            // This node may have another version of the library, so use its copy only if the text is the same.
            Some(name) => match forwarder.scripts.function(name, &map.functions) {
                Some(known) if known.text == self.text => known,
                _ => {
                    let name = String::from_utf8_lossy(name).into_owned();
                    Arc::new(weir_script::Source::function(self.text.clone(), name, self.read_only))
                }
            },
        };
        self.with_source(source, database, forwarder, full)
    }

    fn with_source(
        self,
        source: Arc<weir_script::Source>,
        database: Option<Database>,
        forwarder: &Forwarder,
        full: bool,
    ) -> Result<Arc<weir_script::Invocation>, ForwardError> {
        Ok(Arc::new(weir_script::Invocation {
            source,
            keys: self.keys,
            args: self.args,
            read_only: self.read_only,
            user: forwarder.acl.get(&self.user).ok_or(ForwardError::UnknownUser)?,
            reach: self.reach,
            out_of_memory: full,
            database,
        }))
    }
}
