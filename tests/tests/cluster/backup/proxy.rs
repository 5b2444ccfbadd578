//! An HTTPS proxy in front of the local S3 server, which records requests and injects faults.

use std::io;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use weir_harness::certificates::Pair;

#[derive(Clone, Copy)]
pub(super) enum Fault {
    /// Replies with this status and S3 error code.
    Error(u16, &'static str),
    /// Closes the connection before the last byte of the reply.
    Cut,
    /// Never sends the last byte of the reply.
    Stall,
}

/// Chooses the fault for a request line.
type Rule = Box<dyn FnMut(&str) -> Option<Fault> + Send>;

#[derive(Default)]
pub(super) struct Proxy {
    rule: Mutex<Option<Rule>>,
    requests: Mutex<Vec<String>>,
}

impl Proxy {
    /// Also returns its URL. It runs until the test ends.
    pub(super) async fn start(server_port: u16, identity: &Pair) -> (Arc<Proxy>, String) {
        let chain = vec![CertificateDer::from_pem_file(&identity.cert).unwrap()];
        let key = PrivateKeyDer::from_pem_file(&identity.key).unwrap();
        #[expect(deprecated, reason = "the provider of weir-tls")]
        let config = ServerConfig::builder().with_no_client_auth().with_single_cert(chain, key).unwrap();
        let (tls, proxy) = (TlsAcceptor::from(Arc::new(config)), Arc::<Proxy>::default());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let started = (proxy.clone(), format!("https://{}", listener.local_addr().unwrap()));
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(proxy.clone().serve(client, tls.clone(), server_port));
            }
        });
        started
    }

    pub(super) fn inject(&self, rule: impl FnMut(&str) -> Option<Fault> + Send + 'static) {
        *self.rule.lock().unwrap() = Some(Box::new(rule));
    }

    /// The request lines since the last call that contain `part`.
    pub(super) fn take(&self, part: &str) -> Vec<String> {
        self.requests.lock().unwrap().drain(..).filter(|line| line.contains(part)).collect()
    }

    async fn serve(self: Arc<Self>, client: TcpStream, tls: TlsAcceptor, server_port: u16) -> io::Result<()> {
        client.set_nodelay(true)?;
        let (mut client, mut head) = (BufReader::new(tls.accept(client).await?), String::new());
        while client.read_line(&mut head).await? > "\r\n".len() {}
        let Some(line) = head.lines().next() else { return Ok(()) };
        let length = head.lines().find_map(|header| header.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        client.read_exact(&mut body).await?;
        self.requests.lock().unwrap().push(line.to_owned());
        // A bucket with Object Lock requires the header, and some other stores refuse it.
        let wants_checksum = !line.contains("/no-checksums/");
        let fault =
            match line.starts_with("PUT") && head.contains("\nx-amz-checksum-sha256:") != wants_checksum {
                true => Some(Fault::Error(400, "InvalidRequest")),
                false => self.rule.lock().unwrap().as_mut().and_then(|rule| rule(line)),
            };
        let mut reply = Vec::new();
        if let Some(Fault::Error(status, code)) = fault {
            reply =
                format!("HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n<Error><Code>{code}</Code></Error>")
                    .into();
        } else {
            let mut server = TcpStream::connect(("127.0.0.1", server_port)).await?;
            server
                .write_all(&[head.trim_end().as_bytes(), b"\r\nconnection: close\r\n\r\n", &body].concat())
                .await?;
            while !is_complete(line, &reply) && server.read_buf(&mut reply).await? > 0 {}
            reply.pop_if(|_| fault.is_some());
        }
        client.write_all(&reply).await?;
        client.flush().await?;
        if matches!(fault, Some(Fault::Stall)) {
            client.read_to_end(&mut body).await?;
        }
        client.shutdown().await
    }
}

/// Whether `reply` is the whole reply to a request line, so that the proxy need not wait for the connection to close.
fn is_complete(request: &str, reply: &[u8]) -> bool {
    let Some(end) = reply.windows(4).position(|bytes| bytes == b"\r\n\r\n") else { return false };
    let (head, body) = (String::from_utf8_lossy(&reply[..end]).to_lowercase(), &reply[end + 4..]);
    match head.lines().find_map(|header| header.strip_prefix("content-length: ")?.parse::<usize>().ok()) {
        _ if request.starts_with("HEAD") || head.starts_with("http/1.1 204") => true,
        Some(length) => body.len() >= length,
        None => body.ends_with(b"\r\n0\r\n\r\n"),
    }
}
