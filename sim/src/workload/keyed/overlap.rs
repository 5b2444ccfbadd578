//! A series with NOOVERLAP on a stream of its own. It starts without a group, and is replaced as at a program's start.

use rand::RngExt;
use weir_checker::history::Id;
use weir_resp::Value;

use crate::{
    invariants::{
        Breach, evidence,
        series_do_not_overlap::{self, Reading},
    },
    workload::{
        Worker,
        client::ErrorReply,
        command, named,
        replies::conclude,
        values::{count, field, id},
    },
};

pub(super) struct SlowSeries {
    key: String,
    is_added: bool,
    last: Option<Reading>,
    /// The group's last delivery. `None` until the group exists.
    cursor: Option<Id>,
}

impl SlowSeries {
    pub(super) fn beside(queue: &str) -> Self {
        Self { key: format!("{queue}:slow"), is_added: false, last: None, cursor: None }
    }

    /// Makes at most one request, so that the manager keeps its pace.
    pub(super) async fn step(&mut self, me: &mut Worker) -> Result<(), Breach> {
        let key = &self.key;
        let add = format!("XSCHEDULE ADD {key} t REPLACE NOOVERLAP EVERY 150 n 1");
        let write = match (me.client.rng().random_range(0..12u32), self.cursor) {
            (6.., _) => return Ok(()),
            // This fails until the shard is at format level 9.
            _ if !self.is_added => {
                let fate = me.client.attempt(key, &command(&add)).await;
                self.is_added = conclude(me, &add, fate).await.is_some();
                return Ok(());
            }
            (0, _) => add,
            (_, None) => format!("XGROUP CREATE {key} g 0"),
            (1, Some(job)) => format!("XNACK {key} g FAIL IDS 1 {job}"),
            (2 | 3, Some(job)) => format!("XACK {key} g {job}"),
            _ => format!("XREADGROUP GROUP g c COUNT 1 STREAMS {key} >"),
        };
        let lines =
            [write, format!("XSCHEDULE LIST {key}"), format!("XLEN {key}"), format!("XINFO GROUPS {key}")];
        let commands: Vec<Vec<String>> = lines.iter().map(|line| command(line)).collect();
        let fate = me.client.transact(key, &commands).await;
        let Some(reply) = conclude(me, &lines[0], fate).await else { return Ok(()) };
        let (now, cursor) = parse(&reply).ok_or_else(|| {
            evidence!("the series is missing from {reply:?}").against(series_do_not_overlap::NAME)
        })?;
        me.stage.trace.line(&me.name, format_args!("{} > {now:?}", lines[0]));
        self.cursor = cursor;
        let before = self.last.replace(now);
        let has_skipped =
            before.is_some_and(|before| before.due_ms < now.due_ms && before.length == now.length);
        me.stage.recorder.count_events("skipped occurrences", has_skipped.into());
        named(
            series_do_not_overlap::NAME,
            series_do_not_overlap::check(before, now, me.stage.crowd.fills_nodes()),
        )
    }

    /// Uses DEL, which works at any format level.
    pub(super) async fn end(&self, me: &mut Worker) -> Result<(), ErrorReply> {
        me.client.insist(&self.key, &command(&format!("DEL {}", self.key))).await?;
        Ok(())
    }
}

/// Ignores the reply to the write, because an attempt with an unknown outcome may have created the group.
fn parse(reply: &Value) -> Option<(Reading, Option<Id>)> {
    let [_, timers, length, groups] = reply.array()? else { return None };
    let (due_ms, length) = (count(timers.array()?.first()?.array()?.get(1)?)?, count(length)?);
    let Some(group) = groups.array()?.first().and_then(Value::array) else {
        return Some((Reading { due_ms, length, unfinished: length }, None));
    };
    let unfinished = count(field(group, "lag")?)? + count(field(group, "pending")?)?;
    Some((Reading { due_ms, length, unfinished }, id(field(group, "last-delivered-id")?)))
}
