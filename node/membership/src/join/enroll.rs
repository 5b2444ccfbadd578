//! The loop that decides between joining a cluster and bootstrapping one.

use crate::join::admit;
use crate::join::candidate::Candidate;
use crate::join::lobby::{ClientPort, InitRequest, Lobby};
use crate::join::progress::Progress;
use crate::join::seeds::Target;
use futures_util::future::{LocalBoxFuture, join_all};
use std::time::Duration;
use weir_admin::Plan;
use weir_cluster::Error;
use weir_cluster::admission::{JoinMode, Refusal};
use weir_cluster::bootstrap::{self, Hello, Init, ROUND_PAUSE, Step};
use weir_cluster::identity::{Phase, list};
use weir_config::PEER_PORT_OFFSET;
use weir_env::time::{Instant, sleep};

/// A node that has found a mistake keeps replying this long, so that the others report it too.
const LINGER: Duration = Duration::from_millis(1500);
/// Rejected credentials are final after this long. A seed that has just started may not know its users yet.
const REJECTED_MAX: Duration = Duration::from_secs(3);

/// How a candidate's wait ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It is an initial member of a new cluster.
    Bootstrapped,
    /// A running cluster has admitted it. It must start again from its data directory, with that cluster's settings.
    Admitted,
}

/// Returns once a cluster has accepted the node. Waits without limit for nodes that are down.
///
/// # Errors
/// The cluster refuses the node, the settings disagree, or the disk fails.
pub fn enroll<'a>(
    candidate: Candidate<'a>,
    ports: Vec<ClientPort<'a>>,
) -> LocalBoxFuture<'a, Result<Outcome, Error>> {
    Box::pin(async move {
        let lobby = Lobby::new(candidate.config);
        let outcome = tokio::select! {
            biased;
            never = lobby.serve(&ports) => match never {},
            outcome = Enrollment::new(&candidate, &lobby).run() => outcome,
        };
        candidate.peers.forget_addrs();
        outcome
    })
}

struct Enrollment<'a> {
    candidate: &'a Candidate<'a>,
    lobby: &'a Lobby<'a>,
    targets: Vec<Target>,
    /// `None` if the node may only bootstrap.
    mode: Option<JoinMode>,
    progress: Progress,
    /// Rotates requests over the members, of which some may be cut off from the majority.
    requests: usize,
    rejected_since: Option<Instant>,
}

impl<'a> Enrollment<'a> {
    fn new(candidate: &'a Candidate<'a>, lobby: &'a Lobby<'a>) -> Self {
        let (config, identity) = (candidate.config, candidate.introduction.now().identity);
        let mode = match candidate.repair {
            Some(repair) => Some(JoinMode::Replace(repair.cluster_id.clone())),
            None if identity.is_repaired() => Some(JoinMode::Replace(Some(identity.cluster_id().to_owned()))),
            None if config.replace => Some(JoinMode::AddOrReplace),
            None => (!config.join.is_empty()).then_some(JoinMode::Add),
        };
        lobby.set_cluster_exists(matches!(mode, Some(JoinMode::Replace(_))));
        // In an ordinary bootstrap, early clients wait in the listen queue and are served afterwards.
        if mode.is_some()
            || config.me().is_some_and(|me| me.port + PEER_PORT_OFFSET != config.effective_peer_port())
        {
            lobby.open();
        }
        let targets = Target::all(candidate);
        Enrollment {
            candidate,
            lobby,
            targets,
            mode,
            progress: Progress::new(),
            requests: 0,
            rejected_since: None,
        }
    }

    async fn run(mut self) -> Result<Outcome, Error> {
        let candidate = self.candidate;
        if self.targets.is_empty() && candidate.repair.is_some() {
            return Err(self.failure("it knows no other node; if there is one, add --join HOST:PORT"));
        }
        if self.targets.is_empty() || self.mode.is_none() {
            candidate.config.check_bootstrap()?;
        }
        loop {
            let me = candidate.introduction.now();
            if me.identity.phase == Phase::Member {
                return Ok(Outcome::Bootstrapped);
            }
            // Take the `weir init` requests before polling, so that each is decided on replies that arrived
            // after it.
            let inits = self.lobby.take_requests();
            join_all(self.targets.iter_mut().map(|target| target.poll(candidate))).await;
            self.check_credentials(&me)?;
            let adopted = self.targets.iter().find_map(|target| bootstrap::adopt(&me, target.hello()?));
            let found = self.targets.iter().any(|target| target.cluster_id().is_some());
            match self.mode.clone() {
                Some(mode) if adopted.is_none() && (found || matches!(mode, JoinMode::Replace(_))) => {
                    self.lobby.set_cluster_exists(true);
                    drop(inits);
                    if self.join(mode).await? {
                        return Ok(Outcome::Admitted);
                    }
                    sleep(admit::RETRY_PAUSE).await;
                }
                _ => self.bootstrap(&me, adopted, inits).await?,
            }
        }
    }

    /// Asks one member for admission. Returns whether it was granted.
    async fn join(&mut self, mode: JoinMode) -> Result<bool, Error> {
        let fits = |id: &str| !matches!(&mode, JoinMode::Replace(Some(ours)) if ours != id);
        let members: Vec<_> =
            self.targets.iter().filter(|target| target.cluster_id().is_some_and(fits)).collect();
        // The seeds are in order of preference, and an outdated one may now belong to another cluster.
        let same = members.iter().filter(|member| member.cluster_id() == members[0].cluster_id());
        let Some(member) = same.cycle().nth(self.requests % members.len().max(1)) else {
            self.report_seeds();
            return Ok(false);
        };
        self.requests += 1;
        match admit::request(self.candidate, member, mode, &mut self.progress).await {
            Ok(admission) => admit::store(self.candidate, &admission).map(|()| true),
            Err(Refusal::Alive(why) | Refusal::Invalid(why)) => Err(self.failure(&why)),
            Err(Refusal::Unavailable(why) | Refusal::Unknown(why)) => {
                self.progress.report(&format!("waiting for the cluster to admit this node: {why}"));
                Ok(false)
            }
        }
    }

    /// Completes one round of the bootstrap.
    async fn bootstrap(
        &mut self,
        me: &Hello,
        adopted: Option<Step>,
        inits: Vec<InitRequest>,
    ) -> Result<(), Error> {
        let listed = self.targets.iter().filter_map(|t| Some((t.listed.clone()?, t.hello().cloned())));
        let answers: Vec<_> = listed.collect();
        let complete = answers.iter().all(|(_, hello)| hello.is_some());
        if complete {
            self.lobby.set_cluster_exists(false);
        }
        let init =
            if inits.iter().all(InitRequest::is_dry_run) { Init::NotRequested } else { Init::Requested };
        let step = adopted.unwrap_or_else(|| bootstrap::decide(me, &answers, init));
        let mut reply = Ok(plan(me));
        match step {
            Step::Write(identity) => {
                self.candidate.introduction.store(self.candidate.dir, *identity)?;
                if inits.is_empty() {
                    return Ok(());
                }
            }
            Step::NeedsInit => {
                self.lobby.open();
                self.progress
                    .report("all listed nodes are empty; to create a new cluster, run `weir init` once");
            }
            Step::Wait(nodes) if complete => self.progress.report(&format!("waiting for {nodes}")),
            Step::Wait(nodes) => {
                let causes = self.describe(|target| target.hello().is_none());
                let text = format!("waiting for {nodes} before bootstrapping the cluster ({causes})");
                if me.needs_init {
                    self.report_seeds()
                } else {
                    self.progress.report(&text)
                }
                reply = Err(Refusal::Unavailable(text));
            }
            Step::Blocked(why) => {
                if me.list.is_empty() || !complete {
                    self.report_seeds()
                } else {
                    self.progress.report(&why)
                }
                reply = Err(Refusal::Invalid(why));
            }
            Step::Refuse(why) => {
                sleep(LINGER).await;
                return Err(Error::Refused(why));
            }
        }
        inits.into_iter().for_each(|request| request.reply(reply.clone()));
        // The pause also lets the lobby send those replies.
        sleep(ROUND_PAUSE).await;
        Ok(())
    }

    /// Fails the join if this node appears to be the one with the wrong credentials. A single misconfigured
    /// peer must not stop the other nodes.
    fn check_credentials(&mut self, me: &Hello) -> Result<(), Error> {
        let rejections = self.targets.iter().filter(|target| target.rejects()).count();
        let needed = if me.obstacle.is_some() { 1 } else { 2 };
        let accepted = self.targets.iter().filter_map(Target::hello).any(|hello| hello.key != me.key);
        if self.mode.is_none() || rejections < needed || accepted {
            self.rejected_since = None;
        } else if self.rejected_since.get_or_insert_with(Instant::now).elapsed() >= REJECTED_MAX {
            let first = self.targets.iter().find(|target| target.rejects());
            return Err(self.failure(&first.map(Target::describe).unwrap_or_default()));
        }
        Ok(())
    }

    fn describe(&self, include: impl Fn(&Target) -> bool) -> String {
        self.targets
            .iter()
            .filter(|target| include(target))
            .map(Target::describe)
            .collect::<Vec<_>>()
            .join("; ")
    }

    fn report_seeds(&mut self) {
        let is_new = self.candidate.introduction.now().obstacle.is_none();
        let hint =
            if is_new { "; for a new cluster, start all listed nodes and run `weir init`" } else { "" };
        self.progress.report(&format!("waiting for a cluster to join ({}){hint}", self.describe(|_| true)));
    }

    fn failure(&self, why: &str) -> Error {
        let name = &self.candidate.config.name;
        Error::Refused(match self.candidate.repair {
            Some(_) => format!(
                "{name} is damaged or fenced and cannot be rebuilt: {why}. Its files stay in place; see docs/failures.md"
            ),
            None => format!("{name} cannot join the cluster: {why}"),
        })
    }
}

fn plan(me: &Hello) -> Plan {
    let Hello { shards, replicas, .. } = me;
    let (nodes, durability) = (list(&me.list), me.durability.name());
    Plan {
        summary: format!(
            "create a cluster of {nodes} (shards: {shards}, replicas: {replicas}, durability: {durability})"
        ),
        changes: true,
        epoch: 1,
        ..Plan::default()
    }
}
