//! `weir upgrade finalize` (`docs/adr/0026-format-levels.md`).

use crate::contacts;
use crate::context::{Cluster, Context, SLOW};
use crate::draft::Draft;
use crate::messages::Request;
use crate::operations::member;
use crate::survey::Survey;
use futures_util::future::try_join_all;
use weir_cluster::admission::Refusal;
use weir_cluster::key::Key;
use weir_cluster::level::Level;
use weir_cluster::local::Contact;
use weir_cluster::map::membership::Edit;
use weir_cluster::map::{ClusterMap, NodeEntry};

/// Checks that every member, except the dead ones in `without`, supports the newest level.
pub(crate) fn plan(map: &ClusterMap, survey: &Survey, without: &[String]) -> Result<Draft, Refusal> {
    let (old, new) = (map.level(), Level::NEWEST);
    if old >= new {
        return Ok(Draft::new(map, format!("the cluster is already at format level {old}")));
    }
    for name in without {
        member(map, name)?;
    }
    let mut draft = Draft::new(map, format!("raise the format level from {old} to {new}"));
    draft
        .warnings
        .push(format!("no node can go back to a version that supports only level {old} afterwards"));
    for NodeEntry { name, number, .. } in &map.nodes {
        let problem = match (&survey.0[number], without.contains(name)) {
            (Ok(answer), false) if answer.newest >= new => continue,
            (Ok(answer), false) => {
                format!("{name} supports only format level {}: upgrade it first", answer.newest)
            }
            (Err(Refusal::Invalid(too_old)), _) => too_old.clone(),
            (Ok(_), true) => format!("{name} is up: leave out `--without {name}`"),
            (Err(_), false) => format!(
                "{name} is down, and every node must store the new level: start it, or add `--without {name}` if its \
                 data is lost"
            ),
            (Err(_), true)
                if !survey.is_dead(*number) || !map.groups().all(|group| survey.has_leader(group)) =>
            {
                return Err(Refusal::Unavailable(format!(
                    "{name} does not count as dead yet, or a shard has no majority without it: check `weir status` and try again"
                )));
            }
            (Err(_), true) => {
                draft.warnings.push(format!(
                    "{name} cannot come back with its data: start it with an empty directory and --replace, or run \
                     `weir node remove {name}`"
                ));
                continue;
            }
        };
        return Err(Refusal::Invalid(problem));
    }
    draft.edit(Edit::SetLevel(new));
    Ok(draft)
}

/// Has every live member store the level and all keys, and adds the keys to `draft`. No node can roll back after this.
pub(crate) async fn prepare_all(
    cluster: &Cluster,
    survey: &Survey,
    draft: &mut Draft,
) -> Result<(), Refusal> {
    let live = survey.live();
    let keys = || try_join_all(live.iter().map(|node| cluster.call::<Key>(*node, Request::Key, SLOW)));
    for (number, key) in live.iter().zip(keys().await?) {
        let Some(mut node) = draft.map.node(*number).cloned() else { continue };
        node.details.key = Some(key);
        draft.edit(Edit::put(node));
    }
    let request = Request::Prepare { level: draft.map.level(), contacts: Contact::all(&draft.map) };
    try_join_all(live.iter().map(|node| cluster.call::<()>(*node, request.clone(), SLOW))).await?;
    // This second round of calls is authenticated, which confirms that every member can authenticate.
    keys().await.map(drop)
}

/// Serves [`Request::Key`].
pub(crate) fn key(context: &Context) -> Result<Key, Refusal> {
    let stored = context.dir.read(Clone::clone);
    // A level-1 node has had its key only in memory.
    weir_env::in_place(|| context.dir.save(&stored.identity))
        .map_err(|error| cannot_store(context, &error))?;
    let secret = stored.local.secret_key.expect("a node creates its key at start");
    Ok(Key(weir_auth::public_key(&secret.0)))
}

/// Serves [`Request::Prepare`].
pub(crate) fn prepare(context: &Context, level: Level, members: &[Contact]) -> Result<(), Refusal> {
    if level > Level::NEWEST {
        return Err(Refusal::Invalid(format!(
            "{} does not support format level {level}: upgrade it first",
            context.config.name
        )));
    }
    if context.map().level() >= level {
        return Ok(());
    }
    let stored = context.dir.update(|stored| {
        stored.identity.set_level(level.max(stored.identity.level()));
        stored.local.contacts = members.to_vec();
    });
    stored.map_err(|error| cannot_store(context, &error))?;
    contacts::introduce(&context.peers, members);
    Ok(())
}

fn cannot_store(context: &Context, error: &weir_cluster::Error) -> Refusal {
    Refusal::Invalid(format!("{} cannot store the new format level: {error}", context.config.name))
}
