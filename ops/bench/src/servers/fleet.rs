//! The running servers, which consecutive benchmarks share.

use anyhow::{Context, Result};

use super::peers::Programs;
use super::{Kind, Server, weir};
use crate::plan::Plan;
use crate::report::Report;

/// Starts servers on demand and stops them as soon as a benchmark does not need them.
pub(crate) struct Fleet<'a> {
    plan: &'a Plan,
    programs: &'a Programs,
    servers: Vec<Server>,
}

impl<'a> Fleet<'a> {
    pub(crate) fn new(plan: &'a Plan, programs: &'a Programs) -> Self {
        Fleet { plan, programs, servers: Vec::new() }
    }

    /// Weir, followed by Weir with one shard and by `peers`, as far as these are selected and installed.
    pub(crate) fn lineup(&self, peers: &[Kind], report: &mut Report) -> Vec<Kind> {
        let one_shard = (weir::shards(&self.plan.node_arguments) != Some(1)).then_some(Kind::WeirOneShard);
        let selected = |kind: &Kind| match kind {
            Kind::Before => self.plan.before.is_some(),
            _ => self.plan.against.is_empty() || self.plan.against.contains(kind),
        };
        let mut kinds = vec![Kind::Weir];
        for kind in one_shard.into_iter().chain(peers.iter().copied()).filter(selected) {
            if self.programs.has(kind) {
                kinds.push(kind);
            } else {
                report.left_out(kind.name());
            }
        }
        kinds
    }

    /// Leaves exactly these servers running.
    pub(crate) async fn run(&mut self, kinds: &[Kind]) -> Result<()> {
        self.servers.retain(|server| kinds.contains(&server.kind));
        for &kind in kinds {
            if self.servers.iter().all(|server| server.kind != kind) {
                let server = Server::start(kind, self.plan, self.programs).await;
                self.servers.push(server.with_context(|| format!("cannot start {}", kind.name()))?);
            }
        }
        Ok(())
    }

    /// One of the servers of the last [`Fleet::run`].
    pub(crate) fn get(&mut self, kind: Kind) -> &mut Server {
        self.servers.iter_mut().find(|server| server.kind == kind).expect("the server was started")
    }

    pub(crate) fn stop(&mut self) {
        self.servers.clear();
    }
}
