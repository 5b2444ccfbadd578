//! Sends XADD with IDMP, and retries it under the same idempotent ID until it is acknowledged. However many attempts
//! that takes, the entry must be stored once, with the ID in the reply.

use weir_checker::history::{Outcome, What};

use super::{Worker, fields_of, pause_after, words};

/// The number of attempts after which an append is abandoned, with an unknown outcome.
const ATTEMPTS_MAX: usize = 60;

pub(super) async fn run(mut me: Worker) {
    while me.again().await {
        let key = me.pick_key_to_append();
        let name = me.stage.keys[key].clone();
        let token = me.stage.recorder.token();
        let mut command = words(&["XADD", &name, "IDMP", &me.name, &token.to_string(), "*"]);
        command.extend(fields_of(token));
        for _ in 0..ATTEMPTS_MAX {
            let outcome = me.call(key, What::Add { token }, &command).await;
            if matches!(outcome, Some(Outcome::Added(_))) {
                break;
            }
            pause_after(outcome.as_ref()).await;
            if me.stage.repeat_plainly && matches!(outcome, Some(Outcome::Unknown(_))) {
                command.drain(2..5);
                me.call(key, What::Add { token }, &command).await;
                break;
            }
        }
    }
}
