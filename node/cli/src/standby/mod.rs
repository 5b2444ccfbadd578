//! `weir standby`.

mod verify;

use crate::connection::Failure;
use crate::endpoint::Endpoint;
use crate::progress::Meter;
use crate::session::Session;
use crate::table::Table;
use crate::terminal::{CheckFailed, confirm, note, print, print_json, printable, unless_interrupted};
use crate::url::Url;
use crate::{endpoint, flags};
use anyhow::{Context, Result, anyhow, bail};
use clap::{Arg, ArgAction, ArgMatches, Command};
use indicatif::HumanBytes;
use std::io::IsTerminal;
use weir_admin::{ClusterAccess, StandbyRole, StandbyStart, StandbyStatus};
use weir_backup::time;
use weir_env::time::{Duration, Instant, sleep};

const POLL: Duration = Duration::from_millis(50);
/// The server starts a switchover only below 2 s.
const CAUGHT_UP_MS: u64 = 1500;
/// A wait gives up once replication has failed for this long.
const FAILING_MAX: Duration = Duration::from_secs(30);
/// How long a command waits for the other cluster to follow a change of role.
const PEER_WAIT_MAX: Duration = Duration::from_secs(5);

const TAKEN_OVER: &str =
    "the standby has taken over by force, so this cluster is read-only: see `weir standby status`";

const SPLIT_WARNING: &str = "warning: this cluster splits a shard of the primary. If that is the primary's only shard, \
    commands in database 0 with keys in different slots fail with CROSSSLOT after a switchover, and a forced promotion \
    can keep half of one. Celery, RQ and arq send such commands. In that case, run `weir rebalance --shards 1` here.";

const START_HELP: &str = "Examples:
  weir standby start redis://:secret@east-1:7001 --url redis://:secret@west-1:7001
  weir standby start rediss://replicator@east-1:7443 --url rediss://admin@west-1:7443 --tls-ca-cert ca.pem

Run it on an empty cluster, named by --url. Each cluster stores the other's addresses and login; the primary gets the
login of --url. The primary's password may be in WEIR_PRIMARY_PASSWORD. Returns when the first copy is complete.
Run it again to make a replaced primary the standby. To change addresses or passwords, run it on either cluster, with
the URL of the other as the argument.";

const STOP_HELP: &str = "Examples:
  weir standby stop --url redis://:secret@west-1:7001

On a standby, this leaves a writable copy that fires its own timers. The primary notices, and detaches too.
On a primary, it leaves the standby read-only until the command is run there.";

const STATUS_HELP: &str = "Examples:
  weir standby status
  weir standby status --json | jq .lag_ms

Works on either cluster. Exits with 1 if the pair needs attention, or the standby is more than 10 seconds behind.";

const PROMOTE_HELP: &str = "Examples:
  weir standby promote --url redis://:secret@west-1:7001
  weir standby promote --force --url redis://:secret@west-1:7001   # the primary is lost

Run it on the standby. Without --force nothing is lost: the primary stops taking writes, the standby catches up and
takes over, and the old primary becomes its standby. The command can be interrupted and run again.";

const ABORT_HELP: &str = "Examples:
  weir standby abort
  weir standby abort --force --url redis://:secret@east-1:7001   # the standby is lost

Run it on either cluster. The primary takes writes again once the standby has logged the abort.
On the primary, it also cancels a switchover whose start has not arrived there.";

pub(crate) fn command() -> Command {
    let advertise =
        "An address at which the primary reaches this cluster, besides those that its nodes advertise";
    let start = Command::new("start")
        .about("Make an empty cluster follow another")
        .args([
            Arg::new("primary")
                .value_name("PRIMARY")
                .required(true)
                .num_args(1..)
                .help("Nodes of the primary, as redis[s]://USER:PASSWORD@HOST:PORT. One is enough"),
            flags::option("advertise", "HOST:PORT", advertise).action(ArgAction::Append),
            flags::switch("no-discovery", "Use only the given addresses, as behind a proxy or NAT")
                .requires("advertise"),
            flags::switch(
                "accept-crossslot-errors",
                "Follow a primary with one shard although this cluster has several",
            ),
            flags::switch("no-wait", "Do not wait for the first copy"),
        ])
        .after_help(START_HELP);
    let stop =
        Command::new("stop").about("Detach this cluster from its primary or standby").after_help(STOP_HELP);
    let status =
        Command::new("status").about("Show the roles, and what would be lost now").after_help(STATUS_HELP);
    let verify = Command::new("verify")
        .about("Compare the contents of the standby with the primary's")
        .after_help(verify::HELP);
    let promote = Command::new("promote")
        .about("Make the standby the primary")
        .arg(flags::switch(
            "force",
            "Take over without the primary, and lose the writes that have not arrived",
        ))
        .after_help(PROMOTE_HELP);
    let abort = Command::new("abort")
        .about("End a switchover that has not finished")
        .arg(flags::switch("force", "Make the primary writable although the standby cannot be reached"))
        .after_help(ABORT_HELP);
    let common = |command: Command| {
        command.args([flags::yes(), flags::timeout(), flags::json()]).args(endpoint::flags())
    };
    Command::new("standby")
        .about("Replicate to a standby cluster in another region, and switch over to it")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([start, stop, status, verify, promote, abort].map(common))
        .after_help(
            "Examples:
  weir standby start redis://east-1:7001 --url redis://west-1:7001
  weir standby status
  weir standby promote --url redis://west-1:7001",
        )
}

pub(crate) async fn run(name: &str, matches: &ArgMatches) -> Result<()> {
    let mut pair = Pair { session: Session::new(matches)?, matches };
    pair.session.status().await?;
    if name == "verify" {
        let next = "the clusters finish the comparison by themselves: see `weir standby status`";
        let result = bounded(matches, next, Box::pin(verify::compare(&mut pair.session))).await?;
        return verify::show(&result, matches.get_flag("json"));
    }
    let before = pair.ask(&["STATUS"]).await?;
    let status = match name {
        "start" => pair.start(before).await?,
        "stop" => pair.stop(before).await?,
        "promote" => pair.promote(before).await?,
        "abort" => flags::within_timeout(matches, Box::pin(pair.abort(before)))
            .await
            .context("timed out; run the command again")??,
        _ => before,
    };
    show(matches, status.as_ref())?;
    match status.filter(|_| name == "status").and_then(|status| status.problem()) {
        Some(_) => Err(CheckFailed("standby replication needs attention").into()),
        None => Ok(()),
    }
}

struct Pair<'a> {
    session: Session,
    matches: &'a ArgMatches,
}

impl Pair<'_> {
    async fn start(&mut self, before: Option<StandbyStatus>) -> Result<Option<StandbyStatus>> {
        let mut request = start_request(self.matches)?;
        let role = before.as_ref().map(|status| status.role);
        match role {
            Some(StandbyRole::Standby) if before.is_some_and(|status| status.primary_rolled_back) => {
                self.confirm(
                    "The primary has lost writes that this standby has. Discard them here too? `weir backup create` \
                     saves them, and `weir standby promote --force` keeps them.",
                )?;
                request.discard = true;
            }
            Some(StandbyRole::Replaced) => {
                self.confirm(
                    "Discard the writes that only this cluster has? `weir export --unreplicated` saves their keys, and \
                     `weir backup create` also timers and policies.",
                )?;
                request.discard = true;
            }
            None => {
                note(
                    "A standby gets all keys, users and functions, but no settings, cached scripts or Pub/Sub messages. \
                     Below format level 8, it also gets no receipts or error texts.",
                );
                request.discard = self.matches.get_flag("yes");
            }
            Some(StandbyRole::Joining) => request.discard = self.matches.get_flag("yes"),
            Some(_) => {}
        }
        let status = self.ask(&["START", &serde_json::to_string(&request)?]).await?;
        if matches!(role, None | Some(StandbyRole::Joining))
            && status.as_ref().is_some_and(|status| status.split_shards == 1)
        {
            note(SPLIT_WARNING);
        }
        if matches!(role, Some(StandbyRole::Primary | StandbyRole::Yielding)) {
            note(
                "The addresses and logins of the link are updated. This command does not make a primary the standby.",
            );
            return Ok(status);
        } else if self.matches.get_flag("no-wait") {
            return Ok(status);
        }
        let is_copied = |status: &StandbyStatus| status.slots_copied == u32::from(weir_stream::SLOT_COUNT);
        self.wait(
            "the copy continues: see `weir standby status`, or cancel it with `weir standby stop`",
            &is_copied,
        )
        .await
    }

    async fn stop(&mut self, before: Option<StandbyStatus>) -> Result<Option<StandbyStatus>> {
        match before.map(|status| status.role) {
            Some(StandbyRole::Primary) => self.confirm("Stop replicating to the standby?")?,
            Some(StandbyRole::Replaced) => self.confirm(
                "Detach this replaced cluster? It takes writes and fires timers again, and `weir export --unreplicated` \
                 no longer works.",
            )?,
            Some(StandbyRole::Standby | StandbyRole::Joining) => self.confirm(
                "Detach this cluster? It becomes a writable copy that fires its own timers, so no application may list it.",
            )?,
            _ => {}
        }
        Ok(self.ask(&["STOP"]).await?)
    }

    async fn promote(&mut self, before: Option<StandbyStatus>) -> Result<Option<StandbyStatus>> {
        let is_standby =
            |status: &&StandbyStatus| matches!(status.role, StandbyRole::Standby | StandbyRole::Promoting);
        let standby = before.as_ref().filter(is_standby);
        if before.as_ref().is_some_and(|status| status.role == StandbyRole::Primary) {
            note("This cluster is already the primary. To switch over, pass the standby's --url.");
        }
        if self.matches.get_flag("force") {
            if let Some(status) = standby {
                let arrived_ms = status.arrived_ms.context(
                    "the first copy is not complete, or a shard has no leader: see `weir status`. `weir standby stop` \
                     makes the cluster writable without it",
                )?;
                note(&format!(
                    "The standby has every write up to {} ({} ago). Later writes of the primary are lost, and jobs \
                     that were finished since then are delivered again.",
                    time::format(arrived_ms),
                    seconds(status.lag_ms),
                ));
                status.split_note().into_iter().for_each(|split| note(&format!("warning: {split}.")));
                if status.peer_role.is_some() && !status.primary_rolled_back {
                    note(
                        "warning: the primary replied a moment ago; if it still runs, a promotion without --force loses nothing",
                    );
                }
                self.confirm("Take over without the primary?")?;
            }
            self.ask(&["PROMOTE", "FORCE"]).await?;
            let expects_reply = standby.is_some_and(|status| status.peer_role.is_some());
            return self
                .settle(|status| {
                    !expects_reply
                        || status.error.is_some()
                        || status.peer_role == Some(StandbyRole::Replaced) && status.peer_settled
                })
                .await;
        }

        let matches = self.matches;
        let work = async {
            let mut meter = Meter::new(0);
            if standby.is_some_and(|status| status.role == StandbyRole::Standby) {
                // After an error, the server says what to do.
                let is_ready = |status: &StandbyStatus| {
                    status.error.is_some() || status.lag_ms.is_some_and(|ms| ms <= CAUGHT_UP_MS)
                };
                self.poll(&mut meter, &is_ready).await?;
            }
            self.ask(&["PROMOTE"]).await?;
            self.poll(&mut meter, &|status| status.role != StandbyRole::Promoting).await
        };
        let next = "a switchover that has begun continues: run the command again, or `weir standby abort`";
        if bounded(matches, next, Box::pin(work))
            .await?
            .is_none_or(|status| status.role != StandbyRole::Primary)
        {
            bail!("the switchover was aborted, and this cluster is not the primary");
        }
        self.settle(|status| status.peer_role == Some(StandbyRole::Standby)).await
    }

    async fn abort(&mut self, before: Option<StandbyStatus>) -> Result<Option<StandbyStatus>> {
        let role = before.as_ref().map(|status| status.role);
        if role == Some(StandbyRole::Primary) {
            return self.abort_on_primary().await;
        } else if role == Some(StandbyRole::Replaced) {
            bail!(TAKEN_OVER);
        } else if !matches!(role, Some(StandbyRole::Promoting | StandbyRole::Yielding)) {
            note("No switchover is in progress on this cluster.");
            return Ok(before);
        }
        let force = self.matches.get_flag("force") && role == Some(StandbyRole::Yielding);
        if force {
            self.confirm("If the standby has taken over, both clusters take writes until they meet. Is it lost or stopped?")?;
        }
        let after = self.ask(if force { &["ABORT", "FORCE"] } else { &["ABORT"] }).await?;
        let was_standby = role == Some(StandbyRole::Promoting);
        if after.as_ref().is_some_and(|status| status.role == StandbyRole::Replaced) {
            bail!(TAKEN_OVER);
        } else if after.is_none_or(|status| (status.role == StandbyRole::Standby) != was_standby) {
            bail!(
                "the switchover had already finished: run `weir standby promote` on the new standby to switch back"
            );
        }
        let is_writable =
            |status: &StandbyStatus| status.peer_role == Some(StandbyRole::Primary) && status.peer_settled;
        let status = self.settle(|status| !was_standby || is_writable(status)).await?;
        if was_standby && !status.as_ref().is_some_and(is_writable) {
            note(
                "warning: the primary has not seen the abort; `weir standby abort --force` there makes it writable now",
            );
        }
        Ok(status)
    }

    /// The standby may have begun a switchover, or taken over, without this cluster knowing.
    async fn abort_on_primary(&mut self) -> Result<Option<StandbyStatus>> {
        let after = self.ask(&["ABORT"]).await?;
        match after.as_ref().map(|status| (status.role, status.peer_role)) {
            Some((StandbyRole::Primary, Some(_))) | None => note("No switchover is in progress."),
            Some((StandbyRole::Primary, None)) => note(
                "The standby cannot be reached. Any switchover that it has begun is cancelled, but not a forced promotion.",
            ),
            Some((StandbyRole::Replaced, _)) => bail!(TAKEN_OVER),
            Some(_) => bail!(
                "a switchover has just begun or finished: see `weir standby status`, and run the command again"
            ),
        }
        self.settle(|_| true).await
    }

    async fn ask(&mut self, words: &[&str]) -> Result<Option<StandbyStatus>, Failure> {
        self.session.request(&[&["WEIR", "STANDBY"], words].concat()).await
    }

    fn confirm(&self, question: &str) -> Result<()> {
        let is_confirmed = self.matches.get_flag("yes");
        if !is_confirmed && !std::io::stdin().is_terminal() {
            note(question);
        }
        confirm(question, is_confirmed)
    }

    /// Polls until `done`. `next` tells the operator what an interruption leaves.
    async fn wait(
        &mut self,
        next: &str,
        done: &dyn Fn(&StandbyStatus) -> bool,
    ) -> Result<Option<StandbyStatus>> {
        let (matches, mut meter) = (self.matches, Meter::new(0));
        bounded(matches, next, Box::pin(self.poll(&mut meter, done))).await
    }

    async fn poll(
        &mut self,
        meter: &mut Meter,
        done: &dyn Fn(&StandbyStatus) -> bool,
    ) -> Result<Option<StandbyStatus>> {
        let mut failing_since = None;
        loop {
            let Some(status) = self.ask(&["STATUS"]).await? else { return Ok(None) };
            if done(&status) {
                return Ok(Some(status));
            }
            failing_since = status.error.as_ref().map(|_| failing_since.unwrap_or_else(Instant::now));
            let problem = status.problem().map(|(_, problem)| printable(problem.as_bytes()));
            if failing_since.is_some_and(|since| since.elapsed() > FAILING_MAX) {
                bail!("{}. The cluster keeps trying", problem.unwrap_or_default());
            }
            let progress = match status.lag_ms {
                _ if status.role == StandbyRole::Promoting => {
                    "waiting for the primary's last writes".to_owned()
                }
                Some(_) => format!("catching up, {} behind", seconds(status.lag_ms)),
                None => format!("copying, {} received", HumanBytes(status.received_bytes)),
            };
            meter.say(&status.error.map_or_else(|| progress.clone(), |error| format!("{progress}: {error}")));
            sleep(POLL).await;
        }
    }

    /// Gives this cluster's shards, and the other cluster, a few seconds to follow a change of role.
    async fn settle(
        &mut self,
        has_followed: impl Fn(&StandbyStatus) -> bool,
    ) -> Result<Option<StandbyStatus>> {
        let deadline = Instant::now() + PEER_WAIT_MAX;
        loop {
            let status = self.ask(&["STATUS"]).await?;
            if status.as_ref().is_none_or(|status| status.settled && has_followed(status))
                || Instant::now() > deadline
            {
                return Ok(status);
            }
            sleep(POLL).await;
        }
    }
}

/// Ends `work` at Ctrl-C or `--timeout`.
async fn bounded<T>(matches: &ArgMatches, next: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
    let ended = unless_interrupted(flags::within_timeout(matches, work)).await;
    ended.with_context(|| format!("interrupted; {next}"))?.with_context(|| format!("timed out; {next}"))?
}

fn start_request(matches: &ArgMatches) -> Result<StandbyStart> {
    let parse = |what: &str, text: &String| Url::parse(text).map_err(|why| anyhow!("{what}: {why}"));
    let urls = matches.get_many::<String>("primary").into_iter().flatten();
    let urls: Vec<Url> = urls.map(|text| parse("the primary's URL", text)).collect::<Result<_>>()?;
    let first = urls.first().context("no primary: see `weir standby start --help`")?;
    let primary = ClusterAccess {
        addresses: urls.iter().map(|url| url.address.clone()).collect(),
        tls: first.tls,
        user: first.user.clone(),
        password: first.password.clone().or(endpoint::variable(endpoint::PRIMARY_PASSWORD)?),
    };
    let advertised = matches.get_many::<String>("advertise").into_iter().flatten();
    let advertised: Vec<Url> = advertised.map(|text| parse("--advertise", text)).collect::<Result<_>>()?;
    let Endpoint { user, password, tls, .. } = Endpoint::from_flags(matches)?;
    // The operator's own connection may be local, and so plaintext although the link must not be.
    let tls = tls.is_some() || first.tls || advertised.iter().any(|url| url.tls);
    let addresses = advertised.into_iter().map(|url| url.address).collect();
    let standby = ClusterAccess { addresses, tls, user, password };
    let (no_discovery, accept_crossslot_errors) =
        (matches.get_flag("no-discovery"), matches.get_flag("accept-crossslot-errors"));
    Ok(StandbyStart { primary, standby, no_discovery, discard: false, accept_crossslot_errors })
}

fn seconds(ms: Option<u64>) -> String {
    ms.map_or_else(|| "-".to_owned(), |ms| format!("{:.1} s", ms as f64 / 1000.0))
}

fn show(matches: &ArgMatches, status: Option<&StandbyStatus>) -> Result<()> {
    if matches.get_flag("json") {
        let detached = || serde_json::json!({ "role": StandbyRole::Detached });
        return print_json(&status.map_or_else(detached, |status| serde_json::json!(status)));
    }
    let Some(status) = status else { return print("This cluster has no standby, and follows no primary.") };
    let mut table = Table::new(&["ROLE", "OTHER CLUSTER", "ITS ROLE", ">LAG", "ARRIVED UNTIL"]);
    table.row([
        status.role.name().to_owned(),
        status.peer_cluster_id.clone(),
        status.peer_role.map_or("unreachable", StandbyRole::name).to_owned(),
        seconds(status.lag_ms),
        status.arrived_ms.map_or_else(|| "-".to_owned(), time::format),
    ]);
    let mut text = format!("{}.\n\n{table}", status.summary());
    if let Some(ms) = status.lost_after_ms {
        let whose = if status.role == StandbyRole::Replaced { "This" } else { "The other" };
        text += &format!(
            "\n\n{whose} cluster's writes after {} are missing on the primary, if there were any.",
            time::format(ms)
        );
    }
    text.extend(status.split_note().map(|split| format!("\n\nnote: {split}.")));
    for problem in status.problem().map(|(_, problem)| problem).iter().chain(&status.mismatches) {
        text += &format!("\n\nwarning: {}", printable(problem.as_bytes()));
    }
    print(&text)
}
