//! API errors: an HTTP status, and a JSON body with a stable code and a message.

use axum::Json;
use axum::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode, header};
use weir_resp::ErrorKind;

#[derive(Debug)]
pub(crate) struct ApiError {
    status: StatusCode,
    code: &'static str,
    message: String,
    /// `Other` unless it comes from an error reply.
    pub(crate) kind: ErrorKind,
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> Self {
        Self { status, code, message: message.into(), kind: ErrorKind::Other }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "invalid", message)
    }

    pub(crate) fn unauthenticated(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "unauthenticated", message)
    }

    pub(crate) fn forbidden(code: &'static str, message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, code, message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not-found", message)
    }

    /// An action would now affect more than its preview showed.
    pub(crate) fn changed(what: impl std::fmt::Display) -> Self {
        Self::new(
            StatusCode::CONFLICT,
            "changed",
            format!("{what}; nothing was changed. Preview the action again"),
        )
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", message)
    }

    /// A write may or may not have been applied.
    pub(crate) fn unknown(message: impl Into<String>) -> Self {
        Self::new(StatusCode::GATEWAY_TIMEOUT, "unknown", message)
    }

    pub(crate) fn unexpected_reply() -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", "a command returned an unexpected reply")
    }

    /// Translates an error reply.
    pub(crate) fn from_reply(reply: &[u8]) -> Self {
        let text = String::from_utf8_lossy(reply);
        let kind = ErrorKind::of(&text);
        let error = match text.split(' ').next().unwrap_or_default() {
            "NOAUTH" | "WRONGPASS" => {
                Self::unauthenticated("wrong user name or password, or the user is disabled")
            }
            _ if kind == ErrorKind::NoPermission => Self::forbidden("no-permission", text),
            "NOGROUP" => Self::not_found(text),
            _ if kind == ErrorKind::NoSuchKey => Self::not_found("no such stream"),
            "CLUSTERDOWN" | "TRYAGAIN" | "BUSY" | "LOADING" | "OOM" => Self::unavailable(text),
            "UNKNOWN" => Self::unknown(text),
            _ => Self::invalid(text),
        };
        Self { kind, ..error }
    }

    /// Appends to the message.
    pub(crate) fn with_note(self, note: impl std::fmt::Display) -> Self {
        Self { message: format!("{} ({note})", self.message), ..self }
    }
}

impl From<weir_admin::dlq::UnexpectedReply> for ApiError {
    fn from(_: weir_admin::dlq::UnexpectedReply) -> Self {
        Self::unexpected_reply()
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let body = serde_json::json!({ "code": self.code, "error": self.message });
        let mut response = (self.status, Json(body)).into_response();
        if self.status == StatusCode::UNAUTHORIZED {
            // Naming Basic would make browsers open their own login dialog.
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}
