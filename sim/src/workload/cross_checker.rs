//! Writes to a stream at whichever node accepts it, and then reads the stream at every node.
//!
//! Other clients follow redirects, and so leave a deposed leader alone once they know its successor. This one keeps
//! asking it, so a node that resumes from a pause finds reads that are newer than its successor's writes.

use std::time::Duration;

use weir_checker::history::{Id, Outcome, What};

use super::{Worker, add_command, reader};

/// Short, so that a node that does not reply keeps it from the others only briefly.
const PATIENCE: Duration = Duration::from_millis(250);

pub(super) async fn run(mut me: Worker, key: usize) {
    me.client.patience = PATIENCE + me.stage.write_time;
    let name = me.stage.keys[key].clone();
    let mut nodes: Vec<String> = me.stage.nodes.iter().map(|(address, _)| address.clone()).collect();
    while me.again().await {
        let (token, started) = (me.stage.recorder.token(), me.stage.recorder.now());
        let add = add_command(&name, token);
        let fate = me.client.attempt_at(&nodes[0], &add).await;
        if !matches!(me.write_down(key, started, What::Add { token }, &add, fate), Some(Outcome::Added(_))) {
            nodes.rotate_left(1);
            continue;
        }
        for node in &nodes {
            let (read, started) = (reader::latest(&name), me.stage.recorder.now());
            let fate = me.client.attempt_at(node, &read).await;
            me.write_down(key, started, reader::covered(Id::ZERO, false, &read, &fate), &read, fate);
        }
    }
}
