//! Sends scripts, transactions with scripts, and mixed pipelines to a hash and a stream whose contents keep expiring.

use rand::RngExt;
use weir_checker::reply::Fate;

use super::{Worker, command, in_script};

/// No other workload uses this database.
const DATABASE: u8 = 9;

/// `number` selects the cluster port, the plain port or a numbered database.
pub(super) async fn run(mut me: Worker, number: usize) {
    match number % 3 {
        0 => {}
        1 => me.client.set_plain(),
        _ => me.client.set_database(DATABASE),
    }
    let key = format!("{{expiring{number}}}");
    while me.again().await {
        let (field, ttl_ms) =
            (me.client.rng().random_range(0..50u32), me.client.rng().random_range(1..300u32));
        let mut parts = [
            format!("INCR {key}n"),
            format!("HLEN {key}h"),
            format!("XADD {key}s * f v;XCFGSET {key}s RETAIN-DURATION 1"),
            format!("HSET {key}h kept v {field} v;HPEXPIRE {key}h {ttl_ms} FIELDS 1 {field}"),
        ];
        let first = me.client.rng().random_range(0..parts.len());
        parts.rotate_left(first);
        let commands: Vec<Vec<String>> = parts.join(";").split(';').map(command).collect();
        let script = in_script(&key, &commands);
        let form = me.client.rng().random_range(0..3u32);
        let fate = match form {
            0 => me.client.attempt(&key, &script).await,
            1 => me.client.transact(&key, &[command(&format!("INCR {key}n")), script]).await,
            _ => {
                let mixed = [commands, vec![script]].concat();
                me.client.pipeline(&key, &mixed, |_, _| {}).await.unwrap_or(Fate::Unreachable)
            }
        };
        me.stage.recorder.count_call();
        me.stage.trace.line(&me.name, format_args!("script on {key} > {fate:?}"));
        if let Fate::Refused(error) = fate
            && !me.stage.recorder.is_expected(&error)
        {
            me.stage.recorder.violation("errors_are_expected", format!("a script on {key} got {error}"));
        }
    }
}
