//! A connection to the other cluster, as one of its clients.

use crate::context::Context;
use crate::error::Error;
use crate::protocol::{Call, Request, decode, encode};
use bytes::Bytes;
use futures_util::future::select_ok;
use serde::de::DeserializeOwned;
use std::sync::atomic::Ordering;
use weir_cluster::map::pairing::Remote;
use weir_env::BoxStream;
use weir_env::time::{Duration, timeout};
use weir_resp::{Connection, ErrorKind, Value};
use weir_tls::Reason;

/// A node that sends nothing for this long counts as failed. Even a busy node replies within half of this
/// time.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(3);
/// The time limit for sending a request. Requests are small, except for a page of an inventory.
const SEND_MAX: Duration = Duration::from_secs(30);
const REPLY_BYTES_MAX: usize = 1 << 30;

pub(crate) struct Link<'a> {
    context: &'a Context,
    /// The open connection, the position of its address in the list, and the settings that it was opened with.
    open: Option<(Connection<BoxStream>, usize, Remote)>,
}

impl<'a> Link<'a> {
    pub(crate) fn new(context: &'a Context) -> Link<'a> {
        Link { context, open: None }
    }

    /// Calls one node. After a transient error, the node's next connection uses the next address.
    pub(crate) async fn call<T: DeserializeOwned>(
        &mut self,
        remote: &Remote,
        request: Request,
    ) -> Result<T, Error> {
        let payload = encode(&Call { to: remote.cluster_id.clone(), request });
        decode(&self.send(remote, &payload).await?)
    }

    /// As [`Link::call`], but tries each address until one does not fail transiently.
    pub(crate) async fn call_any<T: DeserializeOwned>(
        &mut self,
        remote: &Remote,
        request: Request,
    ) -> Result<T, Error> {
        let payload = encode(&Call { to: remote.cluster_id.clone(), request });
        let mut result = self.send(remote, &payload).await;
        for _ in 1..remote.addresses().len() {
            if result.as_ref().is_err_and(Error::is_transient) {
                result = self.send(remote, &payload).await;
            }
        }
        decode(&result?)
    }

    /// Uses another node from now on.
    pub(crate) fn move_on(&mut self) {
        if let Some((_, at, _)) = self.open.take() {
            self.skip_address(at);
        }
    }

    /// Sends an encoded [`Call`].
    pub(crate) async fn send(&mut self, remote: &Remote, payload: &[u8]) -> Result<Bytes, Error> {
        // The connection is taken out of `self`, so that a cancelled call closes it and leaves no unread reply behind.
        let open = self.open.take().filter(|(_, _, opened)| opened == remote);
        let at = open.as_ref().map_or_else(|| self.context.address.load(Ordering::Relaxed), |(_, at, _)| *at);
        let called = async {
            let mut connection = match open {
                Some((connection, ..)) => connection,
                None => self.connect(remote, at).await?,
            };
            let reply = exchange(&mut connection, &[b"WEIR", b"STANDBY", b"CALL", payload]).await?;
            Ok::<_, Error>((connection, reply))
        };
        let (connection, reply) = called.await.inspect_err(|error| {
            if error.is_transient() {
                self.skip_address(at);
            }
        })?;
        self.open = Some((connection, at, remote.clone()));
        Ok(reply)
    }

    fn skip_address(&self, at: usize) {
        // Another link may have moved on already.
        let _ = self.context.address.compare_exchange(at, at + 1, Ordering::Relaxed, Ordering::Relaxed);
    }

    async fn connect(&self, remote: &Remote, at: usize) -> Result<Connection<BoxStream>, Error> {
        let addresses = remote.addresses();
        let address = *addresses.get(at % addresses.len().max(1)).ok_or(Error::NoAddress)?;
        connect(self.context, remote, address).await
    }
}

/// Sends one encoded [`Call`] to `address`, on a connection of its own.
pub(crate) async fn call_at(
    context: &Context,
    remote: &Remote,
    address: &str,
    payload: &[u8],
) -> Result<Bytes, Error> {
    exchange(&mut connect(context, remote, address).await?, &[b"WEIR", b"STANDBY", b"CALL", payload]).await
}

/// Checks that at least one address replies to `request`. It tries all addresses at once, so that it finishes
/// before the other cluster's call to this node times out.
pub(crate) async fn reach_any(context: &Context, remote: &Remote, request: Request) -> Result<(), Error> {
    let call = encode(&Call { to: remote.cluster_id.clone(), request });
    let calls =
        remote.addresses().into_iter().map(|address| Box::pin(call_at(context, remote, address, &call)));
    let calls: Vec<_> = calls.collect();
    if calls.is_empty() {
        return Err(Error::NoAddress);
    }
    timeout(SILENCE_MAX * 2 / 3, select_ok(calls)).await.map_err(|_| unreachable("timed out"))?.map(drop)
}

async fn connect(context: &Context, remote: &Remote, address: &str) -> Result<Connection<BoxStream>, Error> {
    let dial = async {
        let stream =
            context.node.env.net.connect(address).await.map_err(|error| unreachable(error.kind()))?;
        if !remote.tls {
            return Ok(stream);
        }
        let dialer = context.node.host.dialer().ok_or(Error::TlsNotConfigured)?;
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        dialer.connect(stream, host).await.map_err(|error| tls_failure(error.reason))
    };
    let stream = timeout(SILENCE_MAX, dial).await.map_err(|_| unreachable("timed out"))??;
    let mut connection = Connection::new(stream).read_bytes(256 << 10).reply_bytes_max(REPLY_BYTES_MAX);
    if let Some((user, password)) = &remote.login {
        exchange(&mut connection, &[b"AUTH", user.as_bytes(), password.as_bytes()]).await?;
    }
    Ok(connection)
}

async fn exchange(connection: &mut Connection<BoxStream>, command: &[&[u8]]) -> Result<Bytes, Error> {
    // Ignore a failed write and read anyway, because the server may have sent the reason before it closed the
    // connection.
    let _ = timeout(SEND_MAX, connection.send(command)).await.map_err(|_| unreachable("timed out"))?;
    loop {
        match connection.try_receive() {
            Ok(Some(Value::Simple(bytes) | Value::Bulk(bytes))) => return Ok(bytes),
            Ok(Some(Value::Error(text))) => return Err(error_reply(&String::from_utf8_lossy(&text))),
            Ok(None) => {}
            _ if weir_tls::is_alert(&connection.input) => {
                return Err(unreachable("it expects TLS, so use rediss://"));
            }
            _ => return Err(unreachable("the port does not speak the Redis protocol")),
        }
        if let Err(error) =
            timeout(SILENCE_MAX, connection.fill()).await.map_err(|_| unreachable("timed out"))?
        {
            let tls = weir_tls::Error::of_io(&error.into_io());
            return Err(
                tls.map_or_else(|| unreachable("the connection was closed"), |tls| tls_failure(tls.reason))
            );
        }
    }
}

fn unreachable(why: impl std::fmt::Display) -> Error {
    Error::Unreachable(why.to_string())
}

fn tls_failure(reason: Reason) -> Error {
    unreachable(match reason {
        Reason::UntrustedCertificate => "tls-ca-cert-file does not trust its certificate",
        Reason::WrongName => "its certificate does not have the name in the address",
        Reason::Refused => "it does not trust this cluster's certificate",
        Reason::Expired => "a certificate has expired",
        _ => "the TLS handshake failed",
    })
}

/// Converts an error reply of the other cluster. A reply that could repeat a part of the request, such as a password,
/// is replaced with a message of this crate.
fn error_reply(reply: &str) -> Error {
    match ErrorKind::of(reply) {
        ErrorKind::NotAuthenticated => Error::Login(
            "the other cluster rejects the user or password: on either cluster, run `weir standby start OTHER_URL --url \
             OWN_URL` with the current logins in both URLs",
        ),
        ErrorKind::NoPermission => {
            Error::Login("the link's user lacks permissions on the other cluster: grant it +weir|standby ~*")
        }
        ErrorKind::ProtectedMode => {
            Error::Login("the other cluster is in protected mode: set a password there")
        }
        ErrorKind::UnknownCommand | ErrorKind::UnknownSubcommand => Error::NotAWeirPort,
        ErrorKind::TooManyClients => unreachable("it has too many clients"),
        _ => Error::decode(reply).unwrap_or_else(|| Error::UnexpectedReply(reply.to_owned())),
    }
}
