//! Asks a member for admission, and stores the result.
//!
//! The node's ID is stored before it asks and the request is idempotent, so a crash at any point leads to the same request.

use crate::join::candidate::Candidate;
use crate::join::own_host;
use crate::join::progress::Progress;
use crate::join::seeds::Target;
use std::time::Duration;
use weir_cluster::Error;
use weir_cluster::admission::{Admission, JoinMode, JoinReply, JoinRequest, Refusal};
use weir_cluster::error::data_dir_error;
use weir_cluster::identity::{Founding, Phase, Stored};
use weir_cluster::level::Level;
use weir_cluster::local::Contact;
use weir_cluster::map::decode_map;
use weir_cluster::rpc::Rpc;
use weir_env::time::{Instant, sleep};

/// How long to wait for the cluster to consider the node to be replaced dead.
const ALIVE_MAX: Duration = Duration::from_secs(30);
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Asks `member` until the reply is something other than [`Refusal::Alive`], or [`ALIVE_MAX`] has passed.
pub(crate) async fn request(
    candidate: &Candidate<'_>,
    member: &Target,
    mode: JoinMode,
    progress: &mut Progress,
) -> JoinReply {
    let name = &candidate.config.name;
    let request = JoinRequest {
        name: name.clone(),
        id: candidate.dir.read(|stored| stored.identity.id.clone()),
        key: candidate.key,
        location: own_host::location(candidate, &member.address).await?,
        newest: Level::NEWEST,
        mode,
    };
    let began = Instant::now();
    loop {
        match call(candidate, &member.address, &request).await {
            Err(Refusal::Alive(why)) if began.elapsed() < ALIVE_MAX => {
                progress.report(&format!(
                    "waiting up to {ALIVE_MAX:?} for the old {name} to count as dead: {why}"
                ));
                sleep(RETRY_PAUSE).await;
            }
            reply => return reply,
        }
    }
}

async fn call(candidate: &Candidate<'_>, address: &str, request: &JoinRequest) -> JoinReply {
    let payload = serde_json::to_vec(request).expect("plain data encodes");
    match candidate.peers.call_addr(address, Rpc::Join.number(), payload.into(), CALL_TIMEOUT).await {
        Ok(reply) => serde_json::from_slice(&reply).map_err(|e| Refusal::Invalid(unreadable(&e)))?,
        Err(error @ weir_raft::Error::Refused { .. }) => Err(Refusal::Invalid(error.to_string())),
        Err(error) => Err(Refusal::Unknown(error.to_string())),
    }
}

fn unreadable(cause: &dyn std::fmt::Display) -> String {
    format!("cannot read the cluster's reply ({cause}); run the same version of weir as the other nodes")
}

/// Makes the admission durable.
pub(crate) fn store(candidate: &Candidate<'_>, admission: &Admission) -> Result<(), Error> {
    let Candidate { env, dir, .. } = candidate;
    let map = decode_map(&admission.map).map_err(|e| Error::Refused(unreadable(&e)))?;
    let mut stored = dir.read(Stored::clone);
    let Some(me) = map.node(admission.number).filter(|node| node.id == stored.identity.id) else {
        return Err(Error::Refused(unreadable(&"its map does not list this node")));
    };
    stored.local.contacts = Contact::all(&map);
    stored.identity.set_level(map.level());
    stored.identity.founding = Some(Founding {
        cluster_id: map.cluster_id.clone(),
        level: map.level(),
        nodes: Vec::new(),
        shards: map.shards.len() as u32,
        replicas: map.replication() as u32,
        durability: map.settings.durability,
        stream_node_max_entries: map.settings.stream_node_max_entries,
        stream_node_max_bytes: map.settings.stream_node_max_bytes,
    });
    if candidate.repair.is_some() {
        // A member must have a WAL, so the node creates one and then repeats its request.
        return crate::join::repair::commit(env, dir, &stored);
    }
    let file = dir.path().join("map");
    env.disk
        .write_atomic(&file, &admission.map)
        .map_err(|e| data_dir_error(&file, "cannot be written", &e))?;
    stored.identity.phase = Phase::Member;
    stored.identity.assigned = Some(admission.number);
    dir.create(stored)?;
    tracing::info!(
        target: "weir_join::admit",
        node = me.name, id = me.id, peer_address = me.peer_addr(), "joined the cluster"
    );
    Ok(())
}
