//! A RESP connection to one node.
//!
//! The cluster client needs a slot map and routes by key. Operator commands must also work before the cluster exists
//! and while it has no leaders.

use crate::endpoint::Endpoint;
use bytes::Bytes;
use std::time::Duration;
use std::{fmt, io};
use weir_env::time::timeout;
use weir_env::{BoxStream, Env};
use weir_resp::{ErrorKind, ReadError, Value, encode_command};
use weir_tls::{Dialer, Reason};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// An exported chunk can hold the largest string.
const REPLY_BYTES_MAX: usize = 1 << 30;

/// Why a request failed, with the message for the operator.
#[derive(Debug)]
pub(crate) enum Failure {
    /// Nothing was changed. A later attempt, or another node, may succeed.
    Unavailable(String),
    /// The request may have been carried out.
    Unknown(String),
    /// The server lacks the command.
    Unsupported(String),
    /// Repeating the request will not help.
    Refused(String),
    /// Any other error reply. Repeating the request will not help.
    Reply(ErrorKind, String),
}

impl Failure {
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Failure::Unavailable(_) | Failure::Unknown(_))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Unavailable(text)
        | Self::Unknown(text)
        | Self::Unsupported(text)
        | Self::Refused(text)
        | Self::Reply(_, text)) = self;
        f.write_str(text)
    }
}

impl std::error::Error for Failure {}

/// Opens connections with an endpoint's login and TLS settings.
pub(crate) struct Connector {
    pub(crate) endpoint: Endpoint,
    env: Env,
    dialer: Option<Dialer>,
}

impl Connector {
    pub(crate) fn new(endpoint: Endpoint) -> anyhow::Result<Connector> {
        let env = Env::system();
        let dialer = match &endpoint.tls {
            Some(tls) => Some(Dialer::new(env.clock.clone(), &tls.files.read(&*env.disk)?, tls.trust)?),
            None => None,
        };
        Ok(Connector { endpoint, env, dialer })
    }

    pub(crate) async fn connect(&self, address: &str) -> Result<Connection, Failure> {
        let dialed = timeout(CONNECT_TIMEOUT, self.dial(address)).await;
        let stream = dialed.map_err(|_| unreachable(address, "timed out"))??;
        let mut connection = Connection::over(stream, address);
        let (user, password) = (self.endpoint.user.as_deref(), self.endpoint.password.as_deref());
        if user.is_some() || password.is_some() {
            let auth = ["AUTH", user.unwrap_or("default"), password.unwrap_or_default()];
            connection.call(&auth, CONNECT_TIMEOUT).await?;
        }
        Ok(connection)
    }

    async fn dial(&self, address: &str) -> Result<BoxStream, Failure> {
        let stream = self.env.net.connect(address).await.map_err(|error| unreachable(address, error))?;
        let (Some(dialer), Some(tls)) = (&self.dialer, &self.endpoint.tls) else { return Ok(stream) };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let secured = dialer.connect(stream, tls.server_name.as_deref().unwrap_or(host)).await;
        secured.map_err(|error| tls_failure(address, &error))
    }
}

/// Must be dropped after a transient failure.
pub(crate) struct Connection {
    address: String,
    resp: weir_resp::Connection<BoxStream>,
}

impl Connection {
    /// `address` names the peer in errors.
    pub(crate) fn over(stream: BoxStream, address: &str) -> Connection {
        let resp = weir_resp::Connection::new(stream).read_bytes(16 << 10).reply_bytes_max(REPLY_BYTES_MAX);
        Connection { address: address.to_owned(), resp }
    }

    /// Runs a command whose reply is a string.
    pub(crate) async fn call(&mut self, command: &[&str], limit: Duration) -> Result<Bytes, Failure> {
        let mut request = Vec::new();
        encode_command(command, &mut request);
        match self.request(&request, limit).await? {
            Value::Simple(text) | Value::Bulk(text) => Ok(text),
            _ => Err(self.wrong_protocol()),
        }
    }

    /// Sends one encoded command. An error reply is a failure.
    pub(crate) async fn request(&mut self, request: &[u8], limit: Duration) -> Result<Value, Failure> {
        let Ok(reply) = timeout(limit, self.exchange(request)).await else {
            let (address, seconds) = (&self.address, limit.as_secs());
            return Err(Failure::Unknown(format!(
                "{address} did not reply within {seconds} s: try another node"
            )));
        };
        match reply? {
            Value::Error(text) => Err(self.error_reply(&String::from_utf8_lossy(&text))),
            value => Ok(value),
        }
    }

    async fn exchange(&mut self, request: &[u8]) -> Result<Value, Failure> {
        // If the write fails, the read reports why: the server may have sent its reason before it closed.
        let _ = self.resp.write(request).await;
        self.resp.receive().await.map_err(|error| match error {
            _ if weir_tls::is_alert(&self.resp.input) => {
                Failure::Refused(format!("{} expects TLS: use a rediss:// URL", self.address))
            }
            ReadError::Invalid(_) | ReadError::TooLong => self.wrong_protocol(),
            ReadError::Io(_) | ReadError::Closed => self.broken(&error.into_io()),
        })
    }

    fn error_reply(&self, reply: &str) -> Failure {
        let address = &self.address;
        let (code, text) = reply.split_once(' ').unwrap_or(("", reply));
        let kind = ErrorKind::of(reply);
        let message = match code {
            "TRYAGAIN" | "LOADING" => return Failure::Unavailable(text.to_owned()),
            "UNKNOWN" => return Failure::Unknown(text.to_owned()),
            _ if kind == ErrorKind::TooManyClients => return unreachable(address, text),
            _ if ErrorKind::is_from_sentinel_port(reply) => {
                format!("{address} is a Sentinel port: pass the --url of a client port or a plain port")
            }
            // The reply repeats the arguments, which may include the password.
            _ if kind == ErrorKind::UnknownCommand => {
                return Failure::Unsupported(format!(
                    "{address} has no operator commands: it is not Weir, or runs a release from before format \
                     level 2. Restart it with this binary (docs/upgrades.md), or pass the --url of an upgraded node"
                ));
            }
            "NOAUTH" => {
                format!("{address} needs a password: use redis://USER:PASSWORD@{address} or WEIR_PASSWORD")
            }
            "WRONGPASS" => format!(
                "{address} rejected the user or password: the form is redis://USER:PASSWORD@HOST:PORT, with an \
                 empty USER for the default user and %25 for a percent sign; also check WEIR_PASSWORD"
            ),
            "NOPERM" => format!(
                "{text}: use an administrator, or grant it with ACL SETUSER name {}",
                missing_rules(text)
            ),
            "DENIED" => {
                format!("{address} is in protected mode: run this on its machine, or set requirepass")
            }
            "ERR" => text.to_owned(),
            _ => reply.to_owned(),
        };
        Failure::Reply(kind, message)
    }

    fn broken(&self, error: &io::Error) -> Failure {
        match weir_tls::Error::of_io(error) {
            Some(error) => tls_failure(&self.address, &error),
            None => Failure::Unknown(format!(
                "lost the connection to {}: {error}; check that it is the client port of a running node",
                self.address
            )),
        }
    }

    fn wrong_protocol(&self) -> Failure {
        Failure::Refused(format!(
            "{} does not speak the Redis protocol: use a node's client port",
            self.address
        ))
    }
}

/// The ACL rules that would permit the command that got this `NOPERM` reply.
fn missing_rules(reply: &str) -> String {
    match ErrorKind::denied_command(reply) {
        Some("weir|load" | "weir|export" | "weir|backup" | "weir|standby") => "+weir ~*".to_owned(),
        Some(command @ ("weir|streams" | "weir|plainports")) => format!("+{command}"),
        Some(command) if command.starts_with("weir|") => "+weir".to_owned(),
        Some(command) => format!("+{command}"),
        None => "~*".to_owned(),
    }
}

fn unreachable(address: &str, why: impl fmt::Display) -> Failure {
    Failure::Unavailable(format!(
        "cannot connect to {address}: {why}; set --url or WEIR_URL to a running node"
    ))
}

fn tls_failure(address: &str, error: &weir_tls::Error) -> Failure {
    let remedy = match error.reason {
        Reason::UntrustedCertificate => "pass the cluster's CA with --tls-ca-cert",
        Reason::WrongName => "connect by a name in the certificate, or pass --tls-server-name",
        Reason::Refused => "pass a client certificate that the node trusts with --tls-cert and --tls-key",
        Reason::Expired => "renew the certificate",
        _ => "check that this is the node's tls-port",
    };
    let text = format!("TLS with {address} failed: {error}; {remedy}");
    if error.reason == Reason::Broken { Failure::Unknown(text) } else { Failure::Refused(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_missing_permission() {
        for (command, rules) in [
            ("weir|status", "+weir"),
            ("weir|load", "+weir ~*"),
            ("time", "+time"),
            ("acl|list", "+acl|list"),
        ] {
            assert_eq!(
                missing_rules(&format!("User u has no permissions to run the '{command}' command")),
                rules
            );
        }
        assert_eq!(missing_rules("No permissions to access a key"), "~*");
    }
}
