//! Adds function libraries and users, and polls the status in which the standby reports what it has.

use std::rc::Rc;

use rand::RngExt;
use weir_admin::{StandbyRole, StandbyStatus};
use weir_checker::reply::Fate;

use super::{Pair, operator::ask};
use crate::{
    invariants::{pair::Definition, verification_finds_nothing},
    workload::{command, words},
};

pub(super) async fn define(pair: Rc<Pair>) {
    let mut both = pair.both(33, 0);
    while pair.is_working() {
        let (side, number) = (pair.pick_side(&mut both), pair.recorder.token());
        let (name, definition) = if both.rng.random() {
            let code =
                format!("#!lua name=library{number}\nredis.register_function('f{number}', function() end)");
            (format!("library{number}"), words(&["FUNCTION", "LOAD", &code]))
        } else {
            (format!("user{number}"), command(&format!("ACL SETUSER user{number} on >secret +get ~*")))
        };
        if let Fate::Done(_) = both.send(side, "", &[definition]).await {
            pair.trace.line("c", format_args!("cluster {side} has defined {name}"));
            pair.history.borrow_mut().definitions.push(Definition { name, side, acknowledged: pair.now() });
            pair.count("functions and users");
        }
        both.rest(1600).await;
    }
}

/// Runs until the end, because a verification may find a difference at any time.
pub(super) async fn poll_status(pair: Rc<Pair>) {
    let mut both = pair.both(34, 0);
    loop {
        both.rest(400).await;
        let side = pair.standby();
        let Ok(status) = ask::<StandbyStatus>(&mut both.clients[side], &["STATUS"]).await else {
            continue;
        };
        pair.check(
            verification_finds_nothing::NAME,
            verification_finds_nothing::check_status(status.differences),
        );
        if let (StandbyRole::Standby | StandbyRole::Promoting, Some(ms)) = (status.role, status.arrived_ms) {
            pair.reported_moments.borrow_mut().push((side, pair.simulated_time(1 - side, ms)));
        }
    }
}
