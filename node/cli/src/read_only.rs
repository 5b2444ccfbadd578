//! Stops a command that writes to a cluster which is not the primary, and names the one that is.

use crate::endpoint::Endpoint;
use crate::session::Session;
use crate::terminal::note;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use weir_admin::{StandbyRole, Status};
use weir_client::Observer;
use weir_env::time::Instant;
use weir_resp::ErrorKind;

/// If the status is not available, `READONLY` counts as a switchover for this long.
const UNEXPLAINED_MAX: Duration = Duration::from_secs(5);

/// Why a cluster will go on refusing writes.
#[derive(Debug)]
pub(crate) enum NotPrimary {
    /// It follows the cluster with this ID.
    Standby(String),
    /// The cluster with this ID has taken over by force.
    Replaced(String),
    /// It replies `READONLY`, and its status cannot be read.
    Unexplained,
}

impl NotPrimary {
    /// Returns `None` for a cluster that takes writes, or may do so after the switchover that is in progress.
    pub(crate) fn of(status: &Status) -> Option<NotPrimary> {
        let pair = status.standby.as_ref()?;
        let primary = pair.peer_cluster_id.clone();
        match pair.role {
            StandbyRole::Joining | StandbyRole::Standby => Some(NotPrimary::Standby(primary)),
            StandbyRole::Replaced => Some(NotPrimary::Replaced(primary)),
            StandbyRole::Detached | StandbyRole::Primary | StandbyRole::Promoting | StandbyRole::Yielding => {
                None
            }
        }
    }
}

/// Warns if the cluster is a standby whose data is not current.
pub(crate) fn warn_if_behind(status: &Status) {
    const LAG_MS_MAX: u64 = 10_000;
    let Some(pair) = &status.standby else { return };
    let lag = match (pair.role, pair.lag_ms) {
        (StandbyRole::Standby, Some(lag_ms)) if lag_ms > LAG_MS_MAX => {
            format!("is {} s behind its primary", lag_ms / 1000)
        }
        (StandbyRole::Standby, None) => "has no complete copy of its primary yet".to_owned(),
        _ => return,
    };
    note(&format!("warning: this standby {lag}, so recent writes are missing: see `weir standby status`"));
}

impl fmt::Display for NotPrimary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NotPrimary::Standby(primary) => write!(
                f,
                "this cluster is a standby (READONLY), and the primary is cluster {primary}: pass the --url of one of \
                 the primary's nodes, or switch over with `weir standby promote`"
            ),
            NotPrimary::Replaced(primary) => write!(
                f,
                "this cluster was replaced by force (READONLY), and the primary is cluster {primary}: pass the \
                 --url of one of the primary's nodes"
            ),
            NotPrimary::Unexplained => f.write_str(
                "this cluster is not the primary (READONLY): pass the --url of one of the primary's nodes; `weir \
                 standby status` names that cluster to a user with +weir|status",
            ),
        }
    }
}

impl std::error::Error for NotPrimary {}

/// Ends the client's retries after `READONLY` unless a switchover is in progress. It sends nothing until then.
pub(crate) struct ReadOnlyWatch {
    session: Session,
    refusals: Arc<Notify>,
}

struct Refusals(Arc<Notify>);

impl Observer for Refusals {
    fn rejected_transiently(&self, kind: &ErrorKind) {
        if *kind == ErrorKind::ReadOnly {
            self.0.notify_waiters();
        }
    }
}

impl ReadOnlyWatch {
    pub(crate) fn new(endpoint: &Endpoint) -> anyhow::Result<ReadOnlyWatch> {
        Ok(ReadOnlyWatch { session: Session::at(endpoint.clone())?, refusals: Arc::default() })
    }

    /// For the options of the client whose calls are guarded.
    pub(crate) fn observer(&self) -> impl Observer + use<> {
        Refusals(self.refusals.clone())
    }

    /// Fails if the status shows that the cluster refuses writes.
    pub(crate) async fn require_primary(&mut self) -> Result<(), NotPrimary> {
        self.session.status().await.ok().as_ref().and_then(NotPrimary::of).map_or(Ok(()), Err)
    }

    /// Runs `call`, and drops it if the cluster has refused it and will go on doing so.
    pub(crate) async fn guard<T>(&mut self, call: impl IntoFuture<Output = T>) -> Result<T, NotPrimary> {
        tokio::select! {
            biased;
            result = call.into_future() => Ok(result),
            cause = self.lasting_refusal() => Err(cause),
        }
    }

    async fn lasting_refusal(&mut self) -> NotPrimary {
        let mut unexplained_since = None;
        loop {
            self.refusals.notified().await;
            match self.session.status().await {
                Ok(status) => match NotPrimary::of(&status) {
                    Some(cause) => return cause,
                    None => unexplained_since = None,
                },
                Err(_) if unexplained_since.get_or_insert_with(Instant::now).elapsed() > UNEXPLAINED_MAX => {
                    return NotPrimary::Unexplained;
                }
                Err(_) => {}
            }
        }
    }
}
