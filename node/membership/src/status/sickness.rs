//! The warnings about nodes that run but are sick.

use super::survey::Survey;
use weir_admin::Warning;
use weir_cluster::health::Symptom;
use weir_raft::NodeId;

/// Returns a warning for each symptom, and for each node that is on probation or was just cut off.
pub(super) fn warnings(survey: &Survey) -> Vec<Warning> {
    let symptoms =
        survey.health.symptoms.iter().filter_map(|(node, symptom)| describe(survey, *node, symptom));
    // Probation is of no interest while a worse problem lasts.
    let is_well = |node: NodeId| survey.is_up(node) && !survey.health.symptoms.contains_key(&node);
    let probations = survey.probations.iter().filter(|(node, _)| is_well(**node)).map(|(node, left)| {
        let (name, seconds) = (survey.map.name_of(*node), left.as_secs() + 1);
        let message = format!(
            "{name} has failed as a leader, and is on probation for {seconds} s more if it stays healthy: if that repeats, \
             check its log, machine and network, or run `weir node no-lead {name}`"
        );
        ("unstable-node", message)
    });
    let is_unreported = |node: &&NodeId| is_well(**node) && !survey.probations.contains_key(node);
    let outages = survey.health.recently_cut_off.iter().filter(is_unreported).map(|node| {
        let name = survey.map.name_of(*node);
        (
            "unstable-node",
            format!("{name} was cut off from its peers a moment ago: if that repeats, check its network"),
        )
    });
    symptoms
        .chain(probations)
        .chain(outages)
        .map(|(code, message)| Warning { code: code.to_owned(), message })
        .collect()
}

fn describe(survey: &Survey, node: NodeId, symptom: &Symptom) -> Option<(&'static str, String)> {
    let name = survey.map.name_of(node);
    let names =
        |nodes: &[NodeId]| nodes.iter().map(|node| survey.map.name_of(*node)).collect::<Vec<_>>().join(", ");
    Some(match symptom {
        Symptom::LostFiles => {
            let has_files = |voter| survey.health.symptoms.get(&voter) != Some(&Symptom::LostFiles);
            let remedy = if has_majorities(survey, node, |voter| has_files(voter) && survey.is_up(voter)) {
                "stop it, and start it with an empty directory and --replace"
            } else if has_majorities(survey, node, has_files) {
                "leave it running until you have started the nodes that are down"
            } else {
                "writes are refused, and its memory may be the last copy. Stop no node before you have run `weir backup \
                 create DEST`, and restored that backup into a new cluster"
            };
            (
                "data-lost",
                format!(
                    "{name} has lost files of its data directory, and no longer counts as a copy: {remedy}. If a rename \
                     or a mount only hides the files, undo that and restart the node instead"
                ),
            )
        }
        Symptom::OneWay { cannot_call, not_called_by } => {
            let problem = match (cannot_call.is_empty(), not_called_by.is_empty()) {
                (false, true) => format!("cannot connect to {}", names(cannot_call)),
                (true, _) => format!("accepts no connections from {}", names(not_called_by)),
                (false, false) => {
                    format!(
                        "cannot connect to {}, and accepts none from {}",
                        names(cannot_call),
                        names(not_called_by)
                    )
                }
            };
            let message =
                format!("{name} runs but {problem}: check its name service, its firewall and its peer port");
            ("one-way-link", message)
        }
        Symptom::BrokenLinks(peers) => {
            // Each link is reported once, for the end with the lower number.
            let is_reported = |peer: &NodeId| {
                *peer < node && matches!(survey.health.symptoms.get(peer), Some(Symptom::BrokenLinks(_)))
            };
            let peers: Vec<NodeId> = peers.iter().copied().filter(|peer| !is_reported(peer)).collect();
            if peers.is_empty() {
                return None;
            }
            let message = format!(
                "calls between {name} and {} fail, although other nodes reach both ends: check the routes and \
                 firewalls between them",
                names(&peers)
            );
            ("broken-link", message)
        }
        Symptom::HungDisk => (
            "slow-node",
            format!(
                "{name} has a disk that does not complete its writes: check the volume, or replace the node"
            ),
        ),
        Symptom::SlowDisk => (
            "slow-node",
            format!("{name} has a much slower disk than its peers: check the volume and its other users"),
        ),
        Symptom::SlowReplies => {
            let message = format!(
                "{name} often replies late, while its peers do not: check its network for delay and packet loss, and its \
                 machine for CPU throttling and swapping"
            );
            ("slow-node", message)
        }
    })
}

/// Whether each group of `node` has a majority of voters that count.
fn has_majorities(survey: &Survey, node: NodeId, counts: impl Fn(NodeId) -> bool) -> bool {
    survey.map.groups().filter(|group| survey.map.holds(node, *group)).all(|group| {
        let voters = survey.map.voters(group);
        voters.iter().filter(|voter| counts(**voter)).count() * 2 > voters.len()
    })
}
