//! Signal handling.

use rustix::process::Signal;
use weir_server::runtime::RunningNode;

/// Listens for SIGTERM and Ctrl-C, which stop the process, and for SIGHUP, which reloads the TLS certificates.
pub(crate) struct Signals {
    hangup: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
    interrupt: tokio::signal::unix::Signal,
}

impl Signals {
    pub(crate) fn new() -> anyhow::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        // By default these end the process. Log rotation scripts send the first two, and a log file that reaches
        // `ulimit -f` raises the third. Tokio's handler stays installed after the stream is dropped.
        for ignored in [Signal::USR1, Signal::USR2, Signal::XFSZ] {
            drop(signal(SignalKind::from_raw(ignored.as_raw()))?);
        }
        Ok(Signals {
            hangup: signal(SignalKind::hangup())?,
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// Returns when a signal asks the process to stop. Until then, each SIGHUP reloads the certificates of `nodes`.
    pub(crate) async fn wait(&mut self, nodes: &[&RunningNode]) {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return,
                _ = self.interrupt.recv() => return,
                _ = self.hangup.recv() => {
                    for tls in nodes.iter().filter_map(|node| node.node().tls.as_ref()) {
                        // `reload` logs its own result.
                        let _ = tls.reload();
                    }
                }
            }
        }
    }
}
