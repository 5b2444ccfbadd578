//! Updates the recorded clock offset of a promotion when an operator corrects the wall clocks afterwards.
//!
//! A node that restarts derives cluster time from that record and its wall clock. With an outdated record it
//! would resume at its last timestamp. It would then mistake the time since that timestamp for the
//! promotion's offset, and catch up only slowly.

use crate::context::Context;
use weir_cluster::map::pairing::Pairing;
use weir_env::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// Smaller corrections are within the error of the clock readings.
const CORRECTION_MS_MIN: u64 = 2000;

pub(crate) async fn run(context: &Context) {
    let clock = &context.node.clock;
    loop {
        let pairing = context.pairing();
        let start = pairing.clock_start;
        clock.start_at(start);
        match clock.correction_ms() {
            None => context.changed(pairing.version).await,
            Some(correction_ms) => {
                if correction_ms >= CORRECTION_MS_MIN {
                    let correct = |mine: &Pairing| {
                        let mut next = mine.clone();
                        next.clock_start.wall_ms -= if mine.clock_start == start { correction_ms } else { 0 };
                        Ok(next)
                    };
                    // A failed update is retried after the pause.
                    let _ = context.update(&correct).await;
                }
                context.pause(INTERVAL, pairing.version).await;
            }
        }
    }
}
