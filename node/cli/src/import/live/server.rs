//! Connections to the source, and the discovery of a cluster's primaries.

use crate::endpoint::{Endpoint, TlsOptions, bracket_ipv6};
use crate::terminal::printable;
use anyhow::{Context, Result, anyhow, bail};
use bytes::{Buf, Bytes};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use weir_client::FromValue;
use weir_env::time::timeout;
use weir_env::{BoxStream, Env};
use weir_resp::{Connection, ErrorKind, Value, encode_command};
use weir_tls::{Dialer, Reason};

/// The variable that redis-cli reads.
pub(super) const PASSWORD: &str = "REDISCLI_AUTH";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Redis' default `repl-timeout`. It sends something at least every 10 s.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(60);
const READ_BYTES: usize = 256 << 10;
const REPLY_BYTES_MAX: usize = 1 << 30;

/// One server of the source. Has no `Debug`, because it holds a password.
#[derive(Clone)]
pub(super) struct Server {
    pub(super) address: String,
    access: Arc<Access>,
}

struct Access {
    env: Env,
    user: Option<String>,
    password: Option<String>,
    tls: Option<(Dialer, Option<String>)>,
}

/// The slots of each primary of a cluster, by address.
pub(super) type Primaries = BTreeMap<String, Vec<(u64, u64)>>;

/// An error reply.
#[derive(Debug)]
pub(super) struct Refusal {
    address: String,
    command: String,
    text: String,
}

pub(super) struct Wire {
    pub(super) address: String,
    pub(super) resp: Connection<BoxStream>,
}

/// A reply to INFO.
pub(super) struct Info(String);

impl Server {
    pub(super) fn new(endpoint: &Endpoint) -> Result<Server> {
        let env = Env::system();
        let dialer = |tls: &TlsOptions| {
            anyhow::Ok((
                Dialer::new(env.clock.clone(), &tls.files.read(&*env.disk)?, tls.trust)?,
                tls.server_name.clone(),
            ))
        };
        let tls = endpoint.tls.as_ref().map(dialer).transpose()?;
        let access = Access { env, user: endpoint.user.clone(), password: endpoint.password.clone(), tls };
        Ok(Server { address: endpoint.address.clone(), access: Arc::new(access) })
    }

    /// Another server of the same cluster.
    pub(super) fn at(&self, address: &str) -> Server {
        Server { address: address.to_owned(), access: self.access.clone() }
    }

    pub(super) async fn connect(&self) -> Result<Wire> {
        let (address, Access { user, password, .. }) = (&self.address, &*self.access);
        let dialed = timeout(CONNECT_TIMEOUT, self.dial()).await;
        // A plain port does not answer a TLS handshake.
        let remedy = match self.access.tls {
            Some(_) => "; if this port does not use TLS, use redis:// and no --source-tls flags",
            None => "",
        };
        let stream =
            dialed.map_err(|_| anyhow!("cannot connect to the source {address}: timed out{remedy}"))??;
        let resp = Connection::new(stream).read_bytes(READ_BYTES).reply_bytes_max(REPLY_BYTES_MAX);
        let mut wire = Wire { address: address.clone(), resp };
        if user.is_some() || password.is_some() {
            let mut auth: Vec<&str> = ["AUTH"].into_iter().chain(user.as_deref()).collect();
            auth.push(password.as_deref().unwrap_or_default());
            // The reply is not shown, because it may repeat the password.
            if let Err(error) = wire.call::<()>(&auth).await {
                let Some(refusal) = error.downcast_ref::<Refusal>() else { return Err(error) };
                if refusal.kind() == ErrorKind::NoPasswordSet {
                    bail!(
                        "the source {address} has no password: remove it from the URL, and unset {PASSWORD}"
                    );
                }
                bail!(
                    "the source {address} rejected the user or password: the form is redis://USER:PASSWORD@HOST:PORT, \
                     with an empty USER for the default user and %25 for a percent sign"
                );
            }
        }
        Ok(wire)
    }

    /// Returns `None` unless the server is part of a cluster.
    pub(super) async fn primaries(&self) -> Result<Option<Primaries>> {
        let mut wire = self.connect().await?;
        if wire.info("cluster").await?.get("cluster_enabled") != Some("1") {
            return Ok(None);
        }
        let mut primaries = Primaries::new();
        for range in wire.call::<Vec<Vec<Value>>>(&["CLUSTER", "SLOTS"]).await? {
            let [Value::Int(first), Value::Int(last), Value::Array(node), ..] = &range[..] else {
                return Err(wire.unexpected("CLUSTER SLOTS"));
            };
            let [host, Value::Int(port), ..] = &node[..] else {
                return Err(wire.unexpected("CLUSTER SLOTS"));
            };
            // A node that does not know its own address leaves it empty.
            let host = host.bytes().filter(|host| !host.is_empty()).map(|host| printable(host));
            let address = bracket_ipv6(format!("{}:{port}", host.as_deref().unwrap_or_else(|| self.host())));
            primaries.entry(address).or_default().push((*first as u64, *last as u64));
        }
        anyhow::ensure!(!primaries.is_empty(), "the source {} is in a cluster without slots", self.address);
        primaries.values_mut().for_each(|ranges| ranges.sort_unstable());
        Ok(Some(primaries))
    }

    fn host(&self) -> &str {
        self.address.rsplit_once(':').map_or(&self.address, |(host, _)| host)
    }

    async fn dial(&self) -> Result<BoxStream> {
        let address = &self.address;
        let connected = self.access.env.net.connect(address).await;
        let stream = connected.map_err(|error| anyhow!("cannot connect to the source {address}: {error}"))?;
        let Some((dialer, name)) = &self.access.tls else { return Ok(stream) };
        let secured = dialer.connect(stream, name.as_deref().unwrap_or_else(|| self.host())).await;
        secured.map_err(|error| tls_error(address, &error))
    }
}

impl Wire {
    pub(super) async fn call<T: FromValue>(&mut self, command: &[impl AsRef<[u8]>]) -> Result<T> {
        self.send(command).await?;
        self.reply(&printable(command[0].as_ref())).await
    }

    pub(super) async fn info(&mut self, section: &str) -> Result<Info> {
        Ok(Info(String::from_utf8_lossy(&self.call::<Bytes>(&["INFO", section]).await?).into_owned()))
    }

    pub(super) async fn send(&mut self, command: &[impl AsRef<[u8]>]) -> Result<()> {
        let mut request = Vec::new();
        encode_command(command, &mut request);
        self.write(&request).await
    }

    /// Sends encoded commands.
    pub(super) async fn write(&mut self, request: &[u8]) -> Result<()> {
        match timeout(SILENCE_MAX, self.resp.write(request)).await {
            Ok(result) => result.map_err(|error| self.broken(&error)),
            Err(_) => Err(self.silent()),
        }
    }

    /// Reads the reply to `command`. An error reply is a [`Refusal`].
    pub(super) async fn reply<T: FromValue>(&mut self, command: &str) -> Result<T> {
        loop {
            self.skip_keep_alives();
            if weir_tls::is_alert(&self.resp.input) {
                bail!("the source {} expects TLS: use a rediss:// URL", self.address);
            }
            match self.resp.try_receive() {
                Ok(Some(Value::Error(text))) => {
                    let (address, command) = (self.address.clone(), command.to_owned());
                    return Err(Refusal { address, command, text: printable(&text) }.into());
                }
                Ok(Some(value)) => return T::from_value(value).map_err(|_| self.unexpected(command)),
                Ok(None) => self.fill().await?,
                _ => bail!(
                    "the source {} does not speak the Redis protocol, or its reply to {command} is over 512 MiB",
                    self.address
                ),
            }
        }
    }

    /// Redis sends empty lines while it prepares a snapshot.
    pub(super) fn skip_keep_alives(&mut self) {
        self.resp.input.advance(self.resp.input.iter().take_while(|byte| **byte == b'\n').count());
    }

    /// Reads more input. Cancel safe.
    pub(super) async fn fill(&mut self) -> Result<()> {
        match timeout(SILENCE_MAX, self.resp.fill()).await {
            Ok(result) => result.map_err(|error| self.broken(&error.into_io())),
            Err(_) => Err(self.silent()),
        }
    }

    pub(super) fn unexpected(&self, command: &str) -> anyhow::Error {
        anyhow!("unexpected reply to {command} from the source {}", self.address)
    }

    pub(super) fn silent(&self) -> anyhow::Error {
        anyhow!("the source {} has not responded for {} s", self.address, SILENCE_MAX.as_secs())
    }

    fn broken(&self, error: &std::io::Error) -> anyhow::Error {
        match weir_tls::Error::of_io(error) {
            Some(error) => tls_error(&self.address, &error),
            None => anyhow!(
                "lost the connection to the source {} ({error}): check its log, and use rediss:// if the port needs TLS",
                self.address
            ),
        }
    }
}

impl Info {
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.fields().find_map(|(field, value)| (field == name).then_some(value))
    }

    pub(super) fn number(&self, name: &str) -> Result<u64> {
        self.get(name)
            .and_then(|text| text.parse().ok())
            .with_context(|| format!("the source's INFO lacks {name}"))
    }

    pub(super) fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.lines().filter_map(|line| line.split_once(':'))
    }
}

impl Refusal {
    pub(super) fn kind(&self) -> ErrorKind {
        ErrorKind::of(&self.text)
    }

    /// Whether the server lacks the command or does not let this user run it.
    pub(super) fn is_permanent(&self) -> bool {
        self.text.starts_with("NOPERM") || self.text.starts_with("ERR")
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Refusal { address, command, text } = self;
        match text.split(' ').next() {
            Some("NOAUTH") => {
                write!(
                    f,
                    "the source {address} needs a password: use redis://USER:PASSWORD@{address} or {PASSWORD}"
                )
            }
            Some("NOPERM") => {
                write!(
                    f,
                    "the source {address} refused {command} ({text}): docs/import.md lists the permissions"
                )
            }
            _ => write!(f, "the source {address} refused {command}: {text}"),
        }
    }
}

impl std::error::Error for Refusal {}

/// The named values of an array such as a reply to XINFO.
pub(super) fn field<'a>(pairs: &'a Value, name: &str) -> Option<&'a Value> {
    let Value::Array(pairs) = pairs else { return None };
    pairs
        .as_chunks::<2>()
        .0
        .iter()
        .find(|pair| pair[0].bytes().is_some_and(|bytes| bytes == name))
        .map(|pair| &pair[1])
}

fn tls_error(address: &str, error: &weir_tls::Error) -> anyhow::Error {
    let remedy = match error.reason {
        Reason::UntrustedCertificate => "pass its CA with --source-tls-ca-cert",
        Reason::WrongName => "connect by a name in its certificate, or pass --source-tls-server-name",
        Reason::Refused => "pass a client certificate with --source-tls-cert and --source-tls-key",
        Reason::Expired => "renew its certificate",
        _ => "check that this is its TLS port",
    };
    anyhow!("TLS with the source {address} failed: {error}; {remedy}")
}
