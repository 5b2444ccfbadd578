//! The `WEIR` container, which the operator commands call.

use super::membership::{operate, reporter};
use super::{all_nodes, backup, bulk, clock, error_reply, standby, transfer};
use crate::node::Node;
use std::sync::Arc;
use weir_admin::Plan;
use weir_command::error;
use weir_command::request::weir::{StandbyCall, WeirCall};
use weir_membership::status;
use weir_stream::Reply;

pub(super) async fn execute(node: &Arc<Node>, call: WeirCall) -> Reply {
    match call {
        WeirCall::Status => {
            let status = backup::add_to_status(node, status::collect(reporter(node)).await);
            json(&clock::add_to_status(node, standby::add_to_status(node, status)))
        }
        WeirCall::Standby(StandbyCall::Call(message)) => {
            node.standby.serve_call(&message).await.map_or_else(error, Reply::Bulk)
        }
        WeirCall::Standby(StandbyCall::Verify { since_ms }) => match node.standby.verify(since_ms).await {
            Ok(verification) => json(&verification),
            Err(failure) => error(failure.into_reply()),
        },
        WeirCall::Standby(call) => {
            standby::execute(node, call).await.map_or_else(error_reply, |status| json(&status))
        }
        WeirCall::BackupSettings(pairs) => match backup::restore_settings(node, &pairs).await {
            Reply::Ok => json(&weir_archiver::cluster_settings(&node.topology.view())),
            refused => refused,
        },
        WeirCall::Backup(call) => {
            backup::execute(node, call).await.map_or_else(error_reply, |status| json(&status))
        }
        WeirCall::Operate { operation, dry_run } => match operate(node, operation, dry_run).await {
            Ok(plan) => json(&plan),
            Err(reply) => reply,
        },
        WeirCall::Load(shard, call) => transfer::load(node, shard, call).await.unwrap_or_else(error_reply),
        WeirCall::Export(call) => transfer::export(node, call).await.unwrap_or_else(error_reply),
        WeirCall::Init { .. } => {
            let summary = "the cluster already exists".to_owned();
            json(&Plan { summary, epoch: node.topology.map().epoch, ..Plan::default() })
        }
        WeirCall::Verify => match node.checksums.verify().await {
            Ok(verdicts) => json(&verdicts),
            Err(why) => error(format!("ERR {why}")),
        },
        // The connection starts it, because the reply depends on the user.
        WeirCall::Streams(_) => error("ERR WEIR STREAMS needs a client connection"),
        WeirCall::PlainPorts => all_nodes::plain_ports(node).await,
        WeirCall::PeerPort => Reply::Int(node.config.effective_peer_port().into()),
    }
}

fn json(value: &impl serde::Serialize) -> Reply {
    serde_json::to_string(value).map_or_else(|why| error(format!("ERR cannot encode the reply: {why}")), bulk)
}
