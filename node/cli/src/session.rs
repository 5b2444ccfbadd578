//! Sends `WEIR` commands to a cluster, and switches to another member when a node fails.

use crate::connection::{Connection, Connector, Failure};
use crate::endpoint::{Endpoint, bracket_ipv6};
use crate::terminal::{note, printable};
use clap::ArgMatches;
use serde::de::DeserializeOwned;
use std::time::Duration;
use weir_admin::Status;
use weir_env::time::{Instant, sleep};

/// The pause between polls, and between retries.
pub(crate) const POLL: Duration = Duration::from_millis(200);
const STATUS_TIMEOUT: Duration = Duration::from_secs(20);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// A request is retried for this long, which covers several elections.
const RETRY_FOR: Duration = Duration::from_secs(15);

pub(crate) struct Session {
    connector: Connector,
    /// The first is in use. Never empty.
    addresses: Vec<String>,
    connection: Option<Connection>,
    /// Set by the first status. Through a tunnel, an advertised address may lead to a different cluster.
    cluster_id: Option<String>,
    /// Whether an attempt of the last request may have taken effect without a reply.
    pub(crate) in_doubt: bool,
}

impl Session {
    pub(crate) fn new(matches: &ArgMatches) -> anyhow::Result<Session> {
        Session::at(Endpoint::from_flags(matches)?)
    }

    pub(crate) fn at(endpoint: Endpoint) -> anyhow::Result<Session> {
        let connector = Connector::new(endpoint)?;
        let addresses = vec![connector.endpoint.address.clone()];
        Ok(Session { connector, addresses, connection: None, cluster_id: None, in_doubt: false })
    }

    /// Asks each known node in turn until one replies. Fails with the first node's error.
    pub(crate) async fn status(&mut self) -> Result<Status, Failure> {
        let failure = match self.status_here().await {
            Ok(status) => return Ok(status),
            Err(failure) => failure,
        };
        if matches!(failure, Failure::Unsupported(_)) {
            self.discover().await;
        }
        for _ in 1..self.addresses.len() {
            self.switch_node();
            if let Ok(status) = self.status_here().await {
                return Ok(status);
            }
        }
        self.switch_node();
        Err(failure)
    }

    /// Sends an idempotent command, and repeats it after transient failures.
    pub(crate) async fn request<T: DeserializeOwned>(&mut self, command: &[&str]) -> Result<T, Failure> {
        self.in_doubt = false;
        let mut failing_since = None;
        loop {
            match self.attempt(command, REQUEST_TIMEOUT).await {
                Err(failure) if failure.is_transient() => {
                    self.in_doubt |= matches!(failure, Failure::Unknown(_));
                    self.switch_node();
                    if failing_since.is_none() {
                        note(&format!("retrying: {}", printable(failure.to_string().as_bytes())));
                    }
                    if failing_since.get_or_insert_with(Instant::now).elapsed() > RETRY_FOR {
                        return Err(self.lost_quorum().await.map_or(failure, Failure::Unavailable));
                    }
                }
                result => return result,
            }
            sleep(POLL).await;
        }
    }

    /// Sends a command once, after checking that a new connection leads to the same cluster.
    pub(crate) async fn attempt<T: DeserializeOwned>(
        &mut self,
        command: &[&str],
        limit: Duration,
    ) -> Result<T, Failure> {
        if self.connection.is_none() && self.cluster_id.is_some() {
            self.status().await.map_err(|failure| Failure::Unavailable(failure.to_string()))?;
        }
        self.call(command, limit).await
    }

    /// Sends the next command to the next node.
    pub(crate) fn switch_node(&mut self) {
        self.connection = None;
        self.addresses.rotate_left(1);
    }

    /// The status explains a lost majority better than the one call that failed because of it.
    async fn lost_quorum(&mut self) -> Option<String> {
        let mut warnings = self.status().await.ok()?.warnings.into_iter();
        warnings.find(|warning| warning.code == "no-quorum").map(|warning| warning.message)
    }

    async fn status_here(&mut self) -> Result<Status, Failure> {
        let status: Status = self.call(&["WEIR", "STATUS"], STATUS_TIMEOUT).await?;
        if *self.cluster_id.get_or_insert_with(|| status.cluster_id.clone()) != status.cluster_id {
            let address = &self.addresses[0];
            return Err(Failure::Refused(format!("{address} now belongs to another cluster: check --url")));
        }
        let tls = self.connector.endpoint.tls.is_some();
        for node in &status.nodes {
            self.learn(node.tls_address.as_ref().filter(|_| tls).unwrap_or(&node.address).clone());
        }
        Ok(status)
    }

    /// Learns the members from a node without `WEIR`. During an upgrade, another one may have it.
    async fn discover(&mut self) {
        let Some(connection) = &mut self.connection else { return };
        let Ok(info) = connection.call(&["INFO"], STATUS_TIMEOUT).await else { return };
        let info = String::from_utf8_lossy(&info);
        let Some(id) = info.lines().find_map(|line| line.strip_prefix("cluster_id:")) else { return };
        let Ok(nodes) = connection.call(&["CLUSTER", "NODES"], STATUS_TIMEOUT).await else { return };
        self.cluster_id.get_or_insert_with(|| id.to_owned());
        for address in
            String::from_utf8_lossy(&nodes).lines().filter_map(|line| line.split([' ', '@']).nth(1))
        {
            self.learn(bracket_ipv6(address.to_owned()));
        }
    }

    fn learn(&mut self, address: String) {
        if !self.addresses.contains(&address) {
            self.addresses.push(address);
        }
    }

    async fn call<T: DeserializeOwned>(&mut self, command: &[&str], limit: Duration) -> Result<T, Failure> {
        let address = &self.addresses[0];
        // Taken out, so that a cancelled call leaves no unread reply behind.
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connector.connect(address).await?,
        };
        let reply = connection.call(command, limit).await;
        if !reply.as_ref().is_err_and(Failure::is_transient) {
            self.connection = Some(connection);
        }
        serde_json::from_slice(&reply?).map_err(|error| {
            Failure::Refused(format!(
                "cannot read the reply of {address} ({error}): use that node's version of weir"
            ))
        })
    }
}
