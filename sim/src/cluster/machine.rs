//! One machine of a cluster: its settings, and access to the server that runs on it.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::{Arc, Weak},
};

use tokio::sync::mpsc;
use weir_cluster::ShardId;
use weir_config::Config;
use weir_env::Env;
use weir_raft::NodeId;
use weir_server::{
    node::Node,
    runtime::{RunningNode, start_node},
};

use super::states::Recorder;

/// Why a node's process exited with an error. The text is what the `weir` binary would print.
#[derive(Debug, thiserror::Error)]
pub(super) enum Exit {
    /// The node could not start.
    #[error(transparent)]
    Start(weir_cluster::Error),
    /// The running node stopped itself, for the reason that [`RunningNode::stopped`] returned.
    #[error("{0}")]
    Stopped(String),
}

/// The state that the simulator shares with the machine's process.
pub(crate) struct Machine {
    /// The settings of the next start.
    pub(crate) config: RefCell<Config>,
    /// The machine is out of service, so the end of a fault does not restart it.
    pub(crate) parked: Cell<bool>,
    /// The Raft ID whose directory was damaged or restored from a copy.
    pub(crate) tampered: Cell<Option<NodeId>>,
    /// The simulator has damaged one of its block files.
    pub(crate) blocks_damaged: Cell<bool>,
    /// How often a node has started here.
    pub(super) starts: Cell<u32>,
    /// If set, every process of this machine records the states of its replicas.
    pub(super) recorder: RefCell<Option<Recorder>>,
    /// Weak, because a crash must drop everything that the process held.
    node: RefCell<Weak<Node>>,
    orders: RefCell<Option<mpsc::UnboundedSender<Order>>>,
}

/// What the simulator asks of a running process.
pub(super) enum Order {
    Transfer {
        shard: u32,
        to: NodeId,
    },
    /// As SIGTERM.
    Stop,
}

impl Machine {
    pub(super) fn new(config: Config) -> Rc<Self> {
        Rc::new(Self {
            config: RefCell::new(config),
            parked: Cell::default(),
            tampered: Cell::default(),
            blocks_damaged: Cell::default(),
            starts: Cell::default(),
            recorder: RefCell::default(),
            node: RefCell::default(),
            orders: RefCell::default(),
        })
    }

    pub(super) fn node(&self) -> Option<Arc<Node>> {
        self.node.borrow().upgrade()
    }

    /// Returns `false` if no process runs, or if it is still starting or already stopping.
    pub(super) fn order(&self, order: Order) -> bool {
        self.orders.borrow().as_ref().is_some_and(|orders| orders.send(order).is_ok())
    }

    /// Returns a new process. Like the `weir` binary, it starts the node again if `--replace` can repair it.
    pub(super) fn boot(self: Rc<Self>, env: Env) -> impl Future<Output = Result<(), Exit>> {
        self.node.take();
        let config = self.config.borrow().clone();
        async move {
            loop {
                let running = start_node(env.clone(), config.clone()).await.map_err(Exit::Start)?;
                let end = self.serve(&running).await;
                if end.is_ok() || !running.wants_repair() {
                    return end;
                }
                self.node.take();
                running.try_release().await.map_err(Exit::Start)?;
            }
        }
    }

    async fn serve(&self, running: &RunningNode) -> Result<(), Exit> {
        self.node.replace(Arc::downgrade(running.node()));
        self.starts.set(self.starts.get() + 1);
        let recorder = self.recorder.borrow().clone();
        let _recording = recorder.map(|recorder| recorder.start(running.node()));
        let (sender, orders) = mpsc::unbounded_channel();
        self.orders.replace(Some(sender));
        tokio::select! {
            end = running.stopped() => return end.map_err(Exit::Stopped),
            () = running.asked_to_stop() => {}
            () = follow_orders(running.node(), orders) => {}
        }
        running.shutdown().await;
        Ok(())
    }
}

/// Returns at [`Order::Stop`].
async fn follow_orders(node: &Node, mut orders: mpsc::UnboundedReceiver<Order>) {
    while let Some(Order::Transfer { shard, to }) = orders.recv().await {
        if let Some(replica) = node.shards.get(ShardId(shard)) {
            // The replica may have lost its leadership since the request, so an error is ignored.
            let _ = replica.group().transfer_leader(to).await;
        }
    }
}
