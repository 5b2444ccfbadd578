//! Which nodes a variant uses: all as one cluster, some of them, or some as a standby of the others.

use std::time::Duration;

use toml::Spanned;

use super::{
    SECONDS_MAX,
    diagnostics::{Source, SpecError},
    file::{File, Node, Variant},
    topology::find_node,
};

const PROMOTE_AFTER: Duration = Duration::from_secs(5);

/// A second cluster that follows the first.
#[derive(Debug, Clone)]
pub(crate) struct Standby {
    /// Its nodes are the last so many of the specification.
    pub(crate) nodes: usize,
    /// The operator promotes it by force once a shard of the primary has had no leader for this long.
    pub(crate) promote_after: Duration,
}

/// Orders `nodes` as members, unused nodes and standby. Returns the number of members, and the standby.
pub(super) fn arrange(
    nodes: &mut Vec<Node>,
    file: &File,
    variant: Option<&Variant>,
    source: &Source<'_>,
) -> Result<(usize, Option<Standby>), SpecError> {
    let Some(variant) =
        variant.filter(|one| one.nodes.is_some() || one.standby.is_some() || one.promote_after_s.is_some())
    else {
        return Ok((file.cluster.nodes.get_ref().len(), None));
    };
    let fail = |message: &str| Err(source.error(&variant.name.span(), message));
    if !file.events.is_empty() {
        return fail(
            "a variant with `nodes` or `standby` cannot have an [[event]]; move the events to another file",
        );
    }
    let find =
        |names: &Vec<Spanned<String>>| names.iter().map(|name| find_node(nodes, name, source)).collect();
    let standby: Vec<usize> = variant.standby.as_ref().map_or_else(|| Ok(Vec::new()), find)?;
    let others = |taken: &[usize]| Vec::from_iter((0..nodes.len()).filter(|node| !taken.contains(node)));
    let members: Vec<usize> = variant.nodes.as_ref().map_or_else(|| Ok(others(&standby)), find)?;
    let unused = others(&[&members[..], &standby].concat());
    if members.is_empty() || members.len() + unused.len() + standby.len() != nodes.len() {
        return fail(
            "`nodes` needs at least one node, and no node may be named twice in `nodes` and `standby`",
        );
    } else if standby.is_empty() && (variant.standby.is_some() || variant.promote_after_s.is_some()) {
        return fail("name the nodes of the standby in `standby`, or remove it and `promote-after-s`");
    }
    let after_s = source.optional(&variant.promote_after_s, "promote-after-s", 0.0, SECONDS_MAX as f64)?;
    let promote_after = after_s.map_or(PROMOTE_AFTER, |seconds| Duration::from_secs_f64(seconds.abs()));
    *nodes = members.iter().chain(&unused).chain(&standby).map(|node| nodes[*node].clone()).collect();
    Ok((members.len(), (!standby.is_empty()).then_some(Standby { nodes: standby.len(), promote_after })))
}
