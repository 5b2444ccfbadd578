//! The console's API, and its pages in a browser.

mod access;
mod actions;
mod delivery;
mod jobs;
mod reading;
mod repairs;
mod run_now;
mod system;
mod tasks;

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use weir_harness::process::Cluster;

fn admin_port(cluster: &Cluster, node: usize) -> u16 {
    cluster.port(node) + 20_000
}

/// An HTTP client for one admin port.
#[derive(Clone)]
pub(crate) struct Http {
    port: u16,
    headers: Vec<(&'static str, String)>,
}

pub(crate) struct Response {
    status: u16,
    head: String,
    body: Vec<u8>,
}

impl Response {
    fn json(&self) -> Value {
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&self.body)))
    }

    #[track_caller]
    pub(crate) fn ok(&self) -> Value {
        assert_eq!(self.status, 200, "{}", String::from_utf8_lossy(&self.body));
        self.json()
    }

    /// The status and the error code.
    fn refusal(&self) -> String {
        format!("{} {}", self.status, self.json()["code"].as_str().unwrap_or("without a code"))
    }
}

impl Http {
    pub(crate) fn new(cluster: &Cluster, node: usize) -> Self {
        let port = admin_port(cluster, node);
        let headers =
            vec![("Host", format!("localhost:{port}")), ("Content-Type", "application/json".to_owned())];
        Self { port, headers }
    }

    fn with(&self, name: &'static str, value: &str) -> Self {
        let others = self.headers.iter().filter(|(other, _)| *other != name).cloned();
        Self { port: self.port, headers: others.chain([(name, value.to_owned())]).collect() }
    }

    async fn log_in(&self, user: &str, password: &str) -> Self {
        let session =
            self.post("session", &serde_json::json!({ "user": user, "password": password })).await.ok();
        self.with("Authorization", &format!("Bearer {}", session["token"].as_str().unwrap()))
    }

    async fn get(&self, route: &str) -> Response {
        self.request("GET", &format!("/api/v1/{route}"), "").await
    }

    pub(crate) async fn post(&self, route: &str, body: &Value) -> Response {
        self.request("POST", &format!("/api/v1/{route}"), &body.to_string()).await
    }

    async fn request(&self, method: &str, path: &str, body: &str) -> Response {
        let headers: String =
            self.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\n{headers}Content-Length: {length}\r\nConnection: close\r\n\r\n{body}"
        );
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).await.unwrap();
        let body =
            bytes.split_off(bytes.windows(4).position(|end| end == b"\r\n\r\n").expect("a response") + 4);
        let head = String::from_utf8(bytes).unwrap();
        Response { status: head[9..12].parse().unwrap(), head, body }
    }
}
