//! The commands that have started and await their replies, which are sent in command order.
//!
//! * `class`, `mixed` and `order` decide which commands may overlap.
//! * `in_flight` polls one command until it has its reply.
//! * `request` submits a request to a shard and retries it, and `outcome` interprets the shard's result.
//! * `finish` and `deferred` turn that result into the client's reply.

pub(super) mod class;
pub(super) mod deferred;
pub(super) mod finish;
pub(super) mod in_flight;
mod mixed;
pub(super) mod order;
pub(super) mod outcome;
pub(super) mod prepared;
pub(super) mod request;

use crate::node::Node;
use crate::session::{Origin, Session};
use class::Class;
use in_flight::{CallInfo, InFlight, Stage};
use mixed::Sequence;
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll};
use weir_stream::{Reply, Slot};

/// An idle connection keeps capacity for this many commands, which is enough for most clients that pipeline.
const IDLE_CAPACITY: usize = 16;

/// The commands of one connection that are in flight, oldest first.
#[derive(Default)]
pub(super) struct Pipeline {
    calls: VecDeque<InFlight>,
    /// The class of all commands in flight together. It is never `Class::Local`.
    class: Class,
    sequence: Sequence,
    /// The slot of the ordered commands that wait in the forwarding queue for writes to other slots.
    waiting_slot: Option<Slot>,
    /// How many commands have started, not counting those of `Class::Local`.
    started_count: u64,
}

impl Pipeline {
    /// Adds a command that has just started.
    pub(super) fn push(&mut self, stage: Stage, class: Class, info: CallInfo) {
        if class != Class::Local {
            self.class = class;
            self.started_count += 1;
        }
        self.calls.push_back(InFlight { stage, info });
    }

    /// Polls the oldest command. If it has finished, removes it and returns its reply.
    pub(super) fn pop_finished(
        &mut self,
        cx: &mut Context<'_>,
        node: &Arc<Node>,
        session: &mut Session,
    ) -> Option<(CallInfo, Reply)> {
        let is_last = self.calls.len() == 1;
        let oldest = self.calls.front_mut()?;
        let Poll::Ready(reply) = oldest.poll(cx, node, session, is_last) else {
            if oldest.runs_as_future() {
                // The command may be retried, and a command that started now could overtake it.
                self.class = Class::Alone;
            }
            return None;
        };
        self.calls.pop_front().map(|call| (call.info, reply))
    }

    pub(super) fn class(&self) -> Class {
        self.class
    }

    /// Makes later commands wait until all commands in flight have finished.
    pub(super) fn set_alone(&mut self) {
        self.class = Class::Alone;
    }

    /// Lets a command of any class start. The pipeline must be empty.
    pub(super) fn set_idle(&mut self) {
        self.class = Class::Idle;
        self.waiting_slot = None;
    }

    /// A counter that grows whenever a command starts that is not of `Class::Local`.
    pub(super) fn started_count(&self) -> u64 {
        self.started_count
    }

    pub(super) fn len(&self) -> usize {
        self.calls.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Whether a blocking command is in flight.
    pub(super) fn has_blocking(&self) -> bool {
        self.calls.iter().any(|call| call.info.blocks)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &InFlight> {
        self.calls.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut InFlight> {
        self.calls.iter_mut()
    }

    /// The details of the command that started last.
    pub(super) fn last_info(&mut self) -> Option<&mut CallInfo> {
        self.calls.back_mut().map(|call| &mut call.info)
    }

    /// Stores the arguments of the last command if it blocks, so that its permissions can be checked again.
    pub(super) fn keep_origin(&mut self, origin: Option<Box<Origin>>) {
        if let Some(info) = self.last_info().filter(|info| info.blocks) {
            info.origin = origin;
        }
    }

    /// Frees spare capacity.
    pub(super) fn shrink(&mut self) {
        self.calls.shrink_to(IDLE_CAPACITY);
    }
}
