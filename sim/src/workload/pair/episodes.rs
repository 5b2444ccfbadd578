//! What happens to a pair in a run: switchovers, migrations, breaks, lost and restored primaries, and changed passwords.

use std::time::Duration;

use rand::{RngExt, rngs::StdRng, seq::SliceRandom};
use tokio::time::sleep;
use weir_admin::{MoveOptions, Operation, StandbyStatus};
use weir_checker::reply::{Fate, is_passing};
use weir_cluster::map::pairing::Role;
use weir_resp::Value;
use weir_stream::{Database, key_slot};

use super::{
    Disruption, OperatorError,
    operator::{Operator, POLL, ask},
    tokens,
};
use crate::{
    invariants::{
        failing_logins_are_reported,
        pair::{Loss, Takeover},
        rollbacks_need_confirmation,
    },
    workload::{client::Client, command, words},
    world::pick,
};

/// Two databases that no other client uses. Only the first starts on shard 0, unless there is no other shard.
const TWINS: [u8; 2] = [5, 6];
/// One key in each third of the slots.
const MARKERS: [&str; 3] = ["{a}marker", "{b}marker", "{c}marker"];
/// For a command that must not take effect after the operator has moved on.
const TIMEOUT_LONG: Duration = Duration::from_secs(20);

/// The nodes of a cluster read each other's clocks once a second.
const CLOCKS_KNOWN_WITHIN: Duration = Duration::from_millis(1200);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Episode {
    SwitchOver,
    AbortSwitchover,
    Reshard,
    MoveSlot,
    /// The feeds end, and new ones have to find what has changed.
    Break,
    /// A break with a SWAPDB of two databases whose keys have equal names and versions.
    SwapTwins,
    Flush,
    LosePrimary,
    RollBack,
    ChangePassword,
}

impl Episode {
    /// The first may be one that needs the data or the shards of a new cluster. No long episode is repeated.
    pub(super) fn draw(rng: &mut StdRng, primary_shards: u32) -> Vec<Self> {
        use Episode::{
            AbortSwitchover, Break, ChangePassword, LosePrimary, MoveSlot, Reshard, RollBack, SwitchOver,
        };
        let mut episodes = match rng.random_range(0..8u32) {
            0 | 1 if primary_shards > 1 => vec![Self::SwapTwins],
            2 => vec![Self::Flush],
            _ => Vec::new(),
        };
        let short = [SwitchOver, SwitchOver, SwitchOver, AbortSwitchover, Reshard, MoveSlot];
        let long = [Break, LosePrimary, LosePrimary, RollBack, ChangePassword];
        let count = rng.random_range(2..=3);
        while episodes.len() < count {
            let next = if rng.random_ratio(2, 5) { *pick(rng, &long) } else { *pick(rng, &short) };
            if !(long.contains(&next) && episodes.contains(&next)) {
                episodes.push(next);
            }
        }
        episodes
    }
}

impl Operator<'_> {
    /// Does what must precede the clients' first writes. Returns the episodes of the run.
    pub(super) async fn prepare(&mut self) -> Result<Vec<Episode>, OperatorError> {
        let episodes = Episode::draw(&mut self.both.rng, self.pair.regions[0].shards);
        if episodes.contains(&Episode::SwapTwins) {
            self.create_twins().await?;
        }
        tokens::create_jobs(&mut self.both.clients[0]).await;
        for side in [0, 1] {
            self.change_password(side).await?;
        }
        if self.pair.clocks.starts_ahead {
            self.disrupt(Some(Disruption::ClocksCorrected)).await;
            sleep(CLOCKS_KNOWN_WITHIN).await;
            self.disrupt(None).await;
        }
        Ok(episodes)
    }

    pub(super) async fn run(&mut self, episodes: &[Episode]) -> Result<(), OperatorError> {
        self.both.rest(800).await;
        self.follow(1).await;
        for episode in episodes {
            self.both.rest(700).await;
            let standby = self.wait_for_roles().await;
            self.pair
                .trace
                .line("world", format_args!("operator: {episode:?}, cluster {standby} is the standby"));
            self.play(*episode, standby).await?;
        }
        self.both.rest(700).await;
        self.wait_for_roles().await;
        Ok(())
    }

    async fn play(&mut self, episode: Episode, standby: usize) -> Result<(), OperatorError> {
        match episode {
            Episode::SwitchOver => self.switch_over(standby, false).await,
            Episode::AbortSwitchover => self.switch_over(standby, true).await,
            Episode::Reshard => self.reshard().await,
            Episode::MoveSlot => self.move_slot().await,
            Episode::Break => {
                self.start_break(standby).await;
                self.end_break().await;
            }
            Episode::SwapTwins => self.swap_twins(standby).await?,
            Episode::Flush => self.flush(standby).await?,
            Episode::LosePrimary => self.lose_primary(standby).await,
            Episode::RollBack => self.roll_back(standby).await?,
            Episode::ChangePassword => self.rotate_password(standby).await?,
        }
        Ok(())
    }

    async fn switch_over(&mut self, standby: usize, aborts: bool) {
        self.pair.waiting_for.set("`standby promote` to succeed");
        self.insist::<StandbyStatus>(standby, &["PROMOTE"]).await;
        if aborts {
            self.both.rest(250).await;
            let side = self.both.rng.random_range(0..2);
            self.pair.trace.line("world", format_args!("operator: ABORT on cluster {side}"));
            // It may come too late, or fail.
            let _ = ask::<StandbyStatus>(&mut self.both.clients[side], &["ABORT"]).await;
        }
        sleep(POLL).await;
        let is_aborted = self.wait_for_roles().await == standby;
        self.pair.count(if is_aborted { "aborted switchovers" } else { "switchovers" });
    }

    async fn reshard(&mut self) {
        let shards = self.both.rng.random_range(1..=3u32).to_string();
        let command = words(&["WEIR", "REBALANCE", "SHARDS", &shards, "ACCEPT-CROSSSLOT-ERRORS"]);
        self.start_migration(&[command], "reshardings").await;
    }

    /// Moves the slot of some transactions or of the timers.
    async fn move_slot(&mut self) {
        let slot = key_slot(pick(&mut self.both.rng, &MARKERS).as_bytes()).0;
        let mut commands = [Some(0), Some(1), None].map(|to| move_command(slot, to));
        commands.shuffle(&mut self.both.rng);
        self.start_migration(&commands, "slot moves").await;
    }

    /// Tries `commands` until one is accepted. Does not wait, so that the next episode runs into the migration.
    async fn start_migration(&mut self, commands: &[Vec<String>], event: &str) {
        let side = self.both.rng.random_range(0..2);
        for command in commands {
            let fate = self.both.clients[side].attempt("", command).await;
            self.pair
                .trace
                .line("world", format_args!("operator: {} on cluster {side}: {fate:?}", command.join(" ")));
            if let Fate::Done(_) = fate {
                return self.pair.count(event);
            }
        }
    }

    async fn start_break(&mut self, standby: usize) {
        let disruptions = [Disruption::Break { primary: 1 - standby }, Disruption::PowerLoss(standby)];
        let disruption = *pick(&mut self.both.rng, &disruptions);
        self.disrupt(Some(disruption)).await;
    }

    async fn end_break(&mut self) {
        self.both.rest(2500).await;
        self.disrupt(None).await;
        self.pair.count("breaks");
    }

    /// Writes the first keys of two shards, which therefore get the same versions, and moves them to one shard.
    async fn create_twins(&mut self) -> Result<(), OperatorError> {
        let mut client = self.client_of(0);
        for database in TWINS {
            client.set_database(database);
            client.insist("", &command(&format!("MSETNX first {database} second {database}"))).await?;
        }
        let slot =
            Database::new(TWINS[1]).and_then(Database::home_slot).ok_or(OperatorError::NoSuchDatabase)?;
        self.client_of(0).insist("", &move_command(slot.0, Some(0))).await?;
        Ok(())
    }

    async fn swap_twins(&mut self, standby: usize) -> Result<(), OperatorError> {
        self.pair.waiting_for.set("the two databases to be on one shard");
        let mut client = self.client_of(1 - standby);
        client.set_database(TWINS[0]);
        // This fails until the migration has ended, and then changes nothing.
        while client.insist("", &command(&format!("MOVE missing {}", TWINS[1]))).await.is_err() {
            sleep(POLL).await;
        }
        self.wait_for_standby(standby).await;
        self.start_break(standby).await;
        client.insist("", &command(&format!("SWAPDB {} {}", TWINS[0], TWINS[1]))).await?;
        self.end_break().await;
        self.pair.count("swaps of equal versions");
        Ok(())
    }

    async fn flush(&mut self, standby: usize) -> Result<(), OperatorError> {
        let (pair, side) = (self.pair, 1 - standby);
        pair.waiting_for.set("FLUSHALL to succeed");
        pair.history.borrow_mut().losses.push(Loss {
            side,
            during: Duration::ZERO..Duration::MAX,
            is_rollback: false,
        });
        let is_during_break = self.both.rng.random();
        self.disrupt(Some(if is_during_break { Disruption::PowerLoss(standby) } else { Disruption::Calm }))
            .await;
        let mut client = self.client_of(side);
        client.set_plain();
        client.insist("", &command("FLUSHALL")).await?;
        tokens::create_jobs(&mut client).await;
        self.end_loss();
        self.disrupt(None).await;
        pair.count("flushes");
        Ok(())
    }

    async fn lose_primary(&mut self, standby: usize) {
        let (pair, lost_side) = (self.pair, 1 - standby);
        self.disrupt(Some(Disruption::Outage(lost_side))).await;
        self.both.rest(2000).await;
        pair.may_both_write.set(true);
        pair.waiting_for.set("`standby promote --force` to succeed");
        let asked = pair.now();
        let mut takeover =
            Takeover { lost_side, asked, promoted: Duration::MAX, moment: asked, rejoined: Duration::MAX };
        pair.history.borrow_mut().takeover = Some(takeover);
        let status: StandbyStatus = self.insist(standby, &["PROMOTE", "FORCE"]).await;
        // If an earlier request has completed a switchover instead, nothing may be lost.
        let moment = status.lost_after_ms.map(|ms| pair.simulated_time(lost_side, ms));
        (takeover.promoted, takeover.moment) = (pair.now(), moment.unwrap_or(asked));
        pair.history.borrow_mut().takeover = moment.map(|_| takeover);
        pair.reported_moments.borrow_mut().extend(moment.map(|moment| (standby, moment)));
        pair.data_lost.notify_one();
        self.both.rest(700).await;
        self.disrupt(None).await;
        pair.waiting_for.set("the old primary to be fenced");
        while !matches!(pair.roles.get()[lost_side], Role::Replaced | Role::Standby) {
            sleep(POLL).await;
        }
        self.follow(lost_side).await;
        takeover.rejoined = pair.now();
        pair.history.borrow_mut().takeover = moment.map(|_| takeover);
        pair.count("forced promotions");
    }

    async fn roll_back(&mut self, standby: usize) -> Result<(), OperatorError> {
        let (pair, side) = (self.pair, 1 - standby);
        // The copy must be of a cluster that all its nodes know to be the primary.
        self.wait_for_standby(standby).await;
        self.wait_for_status(side, |status| status.settled).await;
        pair.history.borrow_mut().losses.push(Loss {
            side,
            during: pair.now()..Duration::MAX,
            is_rollback: true,
        });
        self.disrupt(Some(Disruption::DisksCopied(side))).await;
        self.both.rest(500).await;
        for marker in MARKERS {
            self.execute(side, &format!("SET {marker} 1")).await?;
        }
        self.wait_for_standby(standby).await;
        self.disrupt(Some(Disruption::Rollback(side))).await;
        self.both.rest(300).await;
        self.disrupt(Some(Disruption::Calm)).await;
        self.watch_rollback(standby).await?;
        self.disrupt(None).await;
        self.follow(standby).await;
        pair.waiting_for.set("the standby to follow the older primary");
        self.wait_for_status(standby, |status| !status.primary_rolled_back && status.error.is_none()).await;
        self.end_loss();
        pair.count("rollbacks");
        Ok(())
    }

    /// Returns some time after the standby has first reported the rollback. The primary takes new writes meanwhile.
    async fn watch_rollback(&mut self, standby: usize) -> Result<(), OperatorError> {
        self.pair.waiting_for.set("the standby to report the rollback");
        let (began, mut watch) = (self.pair.now(), rollbacks_need_confirmation::Watch::default());
        let mut reports_left = self.both.rng.random_range(1..8u32);
        while reports_left > 0 {
            sleep(POLL * 4).await;
            let (status, mut missing) = (self.status(standby).await, 0);
            for marker in MARKERS {
                missing +=
                    usize::from(self.execute(standby, &format!("EXISTS {marker}")).await? == Value::Int(0));
            }
            let is_reported = status.primary_rolled_back && status.error.is_some();
            self.pair.check(
                rollbacks_need_confirmation::NAME,
                watch.saw(self.pair.now() - began, missing, is_reported),
            );
            reports_left -= u32::from(is_reported);
        }
        Ok(())
    }

    /// Changes the password of one link user or of both, and only later tells the clusters.
    async fn rotate_password(&mut self, standby: usize) -> Result<(), OperatorError> {
        use failing_logins_are_reported::{NAME, check_promotion, check_status};
        let pair = self.pair;
        self.disrupt(Some(Disruption::Calm)).await;
        self.wait_for_standby(standby).await;
        for side in *pick(&mut self.both.rng, &[&[0][..], &[1], &[0, 1]]) {
            self.change_password(*side).await?;
        }
        pair.waiting_for.set("a warning about the login");
        let changed = pair.now();
        for side in [0, 1] {
            loop {
                match check_status(side, pair.now() - changed, self.status(side).await.error.as_deref()) {
                    Ok(false) => sleep(POLL * 4).await,
                    checked => break pair.check(NAME, checked.map(drop)),
                }
            }
        }
        let (mut client, promote) = (self.client_of(standby), command("WEIR STANDBY PROMOTE"));
        loop {
            match client.attempt("", &promote).await {
                Fate::Refused(error) if is_passing(&error) => sleep(POLL).await,
                fate => break pair.check(NAME, check_promotion(&fate)),
            }
        }
        self.disrupt(None).await;
        let side = self.both.rng.random_range(0..2);
        self.start(side, false).await;
        pair.waiting_for.set("the warning about the login to end");
        for side in [0, 1] {
            self.wait_for_status(side, |status| status.error.is_none()).await;
        }
        pair.count("password changes");
        Ok(())
    }

    /// Ends the time in which the primary's writes may be lost.
    fn end_loss(&self) {
        if let Some(loss) = self.pair.history.borrow_mut().losses.last_mut() {
            loss.during.end = self.pair.now();
        }
        self.pair.data_lost.notify_one();
    }

    fn client_of(&self, side: usize) -> Client {
        let mut client = self.pair.client(side, 2);
        client.patience = TIMEOUT_LONG;
        client
    }
}

/// `to` is a shard, or `None` for a new one.
fn move_command(slot: u16, to: Option<u32>) -> Vec<String> {
    let options = MoveOptions { accept_crossslot_errors: true, ..MoveOptions::default() };
    Operation::MoveSlots { slots: vec![(slot, slot)], to, options }.command()
}
