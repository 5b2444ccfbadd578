//! The operator's client, which repeats each queued command until it succeeds.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    rc::Rc,
    time::Duration,
};

use tokio::{sync::Notify, time::sleep};
use weir_admin::{Operation, Plan};
use weir_checker::reply::Fate;

use super::blocker::Blocker;
use crate::{workload::client::Client, world::trace::Trace};

const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Longer than any triggered fault, so that an abandoned command does not arrive after the next one.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(3);
const WRITE_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(crate) struct Console {
    queue: RefCell<VecDeque<Vec<String>>>,
    queued: Notify,
    last_failure: RefCell<String>,
    /// The map epoch of the last accepted operation.
    pub(crate) epoch: Cell<u64>,
    /// Whether the last plan warned that a node would become full.
    pub(super) overfills: Cell<bool>,
}

impl Console {
    pub(crate) fn operate(&self, operation: &Operation) {
        self.send(&operation.command().join(" "));
    }

    pub(super) fn dry_run(&self, operation: &Operation) {
        self.send(&format!("{} DRYRUN", operation.command().join(" ")));
    }

    pub(super) fn increment(&self, key: &str) {
        self.send(&format!("INCR {key}"));
    }

    fn send(&self, line: &str) {
        self.queue.borrow_mut().push_back(line.split(' ').map(str::to_owned).collect());
        self.queued.notify_one();
    }

    /// Gives up on the queued commands.
    pub(crate) fn cancel(&self) {
        self.queue.borrow_mut().clear();
    }

    /// Fails while a command has not succeeded.
    pub(crate) fn check_idle(&self) -> Result<(), Blocker> {
        match self.queue.borrow().front() {
            Some(command) => Err(Blocker::CommandPending {
                command: command.join(" "),
                last_failure: self.last_failure.borrow().clone(),
            }),
            None => Ok(()),
        }
    }

    pub(crate) async fn run(self: Rc<Self>, mut client: Client, trace: Trace) {
        loop {
            let Some(command) = self.queue.borrow().front().cloned() else {
                client.disconnect();
                self.queued.notified().await;
                continue;
            };
            client.patience = if command[0] == "WEIR" { OPERATION_TIMEOUT } else { WRITE_TIMEOUT };
            let fate = client.attempt(&command[1], &command).await;
            trace.line("admin", format_args!("{} > {fate:?}", command.join(" ")));
            let Fate::Done(reply) = fate else {
                if !matches!(fate, Fate::Unreachable) {
                    self.last_failure.replace(format!("{fate:?}"));
                }
                sleep(RETRY_PAUSE).await;
                continue;
            };
            if let Some(json) = reply.bytes() {
                let plan: Plan = serde_json::from_slice(json).expect("an operation returns its plan");
                self.epoch.set(plan.epoch);
                self.overfills.set(plan.warnings.iter().any(|warning| warning.contains("become full")));
            }
            self.last_failure.take();
            self.queue.borrow_mut().retain(|queued| *queued != command);
        }
    }
}
