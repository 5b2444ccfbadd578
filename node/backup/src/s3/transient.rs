//! Decides which failures of S3 are worth a retry.
//!
//! `object_store` does not expose the status of a failed request. [`Connector`] therefore turns a reply that asks for
//! a retry into an [`HttpError`], as if the connection had failed.

use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use std::error::Error;
use std::io;
use weir_env::BoxFuture;

#[derive(Debug)]
pub(super) struct Connector;

#[derive(Debug)]
struct Service(HttpClient);

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Service(ReqwestConnector::default().connect(options)?)))
    }
}

impl HttpService for Service {
    fn call<'a, 'f>(&'a self, request: HttpRequest) -> BoxFuture<'f, Result<HttpResponse, HttpError>>
    where
        'a: 'f,
        Self: 'f,
    {
        Box::pin(async move {
            let response = self.0.execute(request).await?;
            if response.status().is_success() {
                return Ok(response);
            }
            let (head, body) = response.into_parts();
            let body = body.bytes().await?;
            let text = String::from_utf8_lossy(&body);
            if asks_for_retry(head.status.as_u16(), &text) {
                let reply = io::Error::other(format!("{} {text}", head.status));
                return Err(HttpError::new(HttpErrorKind::Unknown, reply));
            }
            Ok(HttpResponse::from_parts(head, body.into()))
        })
    }
}

fn asks_for_retry(status: u16, body: &str) -> bool {
    matches!(status, 408 | 429 | 500 | 502..)
        || matches!(super::element(body, "Code"), Some("RequestTimeout" | "OperationAborted" | "SlowDown"))
}

/// An error and its causes. `io::Error::source` would skip the error that it wraps.
fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(Some(error as &(dyn Error + 'static)), |&error| {
        match error.downcast_ref::<io::Error>() {
            Some(error) => error.get_ref().map(|inner| inner as &(dyn Error + 'static)),
            None => error.source(),
        }
    })
}

pub(crate) fn is_bad_certificate(error: &object_store::Error) -> bool {
    causes(error).any(|cause| matches!(cause.downcast_ref(), Some(rustls::Error::InvalidCertificate(_))))
}

pub(crate) fn is_transient(error: &object_store::Error) -> bool {
    causes(error).any(|cause| cause.is::<HttpError>()) && !is_bad_certificate(error)
}
