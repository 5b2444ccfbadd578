//! Creates, fills, reads and deletes streams and groups that no other workload uses. The history is checked for
//! linearizability.

use rand::RngExt;
use weir_checker::{
    history::{read_entries, read_stream_entries},
    reply::{Fate, is_passing},
};
use weir_resp::{ErrorKind, Value};

use super::{Worker, add_command, words};
use crate::invariants::linearizable::{Asked, Call, Told};

const GROUP: &str = "h";

pub(super) async fn run(mut me: Worker) {
    while me.again().await {
        let key = me.client.rng().random_range(0..me.stage.scratch.len());
        let name = me.stage.scratch[key].clone();
        let draw = me.client.rng().random_range(0..20u32);
        let (asked, command) = match draw {
            0..7 => {
                let token = me.stage.recorder.token();
                (Asked::Add(token), add_command(&name, token))
            }
            7 => (Asked::Delete, words(&["DEL", &name])),
            8..10 => (Asked::Length, words(&["XLEN", &name])),
            10..13 => (Asked::All, words(&["XRANGE", &name, "-", "+"])),
            13..15 => (Asked::CreateGroup, words(&["XGROUP", "CREATE", &name, GROUP, "0", "MKSTREAM"])),
            15 => (Asked::DestroyGroup, words(&["XGROUP", "DESTROY", &name, GROUP])),
            _ => (
                Asked::Take(2),
                words(&[
                    "XREADGROUP",
                    "GROUP",
                    GROUP,
                    &me.name,
                    "COUNT",
                    "2",
                    "NOACK",
                    "STREAMS",
                    &name,
                    ">",
                ]),
            ),
        };
        let started = me.stage.recorder.now();
        let fate = me.client.attempt(&name, &command).await;
        let told = match &fate {
            // A rejected call is left out. If it took effect anyway, no order will explain the other replies.
            Fate::Refused(error) if is_passing(error) || is_limit(&me, error) => {
                continue;
            }
            Fate::Unreachable => continue,
            Fate::Unknown(_) => None,
            Fate::Refused(error) => Some(Told::Error(error.split(' ').next().unwrap_or_default().to_owned())),
            Fate::Done(reply) => told(&asked, reply),
        };
        let shown = told.as_ref().map_or_else(|| "unknown".to_owned(), |told| format!("{told:?}"));
        me.stage.trace.line(&me.name, format_args!("{} > {shown}", super::shortened(&command)));
        let ended = me.stage.recorder.now();
        me.stage.recorder.write_scratch(Call { key, client: me.number, started, ended, asked, told });
    }
}

/// Whether `error` is about the node's limits, and not about the key.
fn is_limit(me: &Worker, error: &str) -> bool {
    let is_about_size =
        ["ERR max number of clients", "ERR the command is larger"].iter().any(|text| error.starts_with(text));
    ErrorKind::of(error) == ErrorKind::OutOfMemory || me.stage.crowd.hoarders_exceed_limits && is_about_size
}

fn told(asked: &Asked, reply: &Value) -> Option<Told> {
    let tokens = |entries: Vec<(_, u64)>| Told::Tokens(entries.into_iter().map(|(_, token)| token).collect());
    let strange = || Told::Error(format!("BADREPLY {reply:?}"));
    Some(match (asked, reply) {
        (Asked::Add(_) | Asked::CreateGroup, _) => Told::Done,
        (Asked::All, reply) => read_entries(reply).map_or_else(|_| strange(), tokens),
        (Asked::Take(_), reply) => read_stream_entries(reply).map_or_else(|_| strange(), tokens),
        (_, Value::Int(count)) => Told::Count(*count),
        _ => strange(),
    })
}
