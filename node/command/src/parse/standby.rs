//! `WEIR STANDBY`.

use super::weir::call;
use super::{Parsed, SYNTAX};
use crate::request::weir::{StandbyCall, WeirCall};
use bytes::Bytes;

pub(crate) fn standby(args: &[Bytes]) -> Parsed {
    let is_forced = |word: &Bytes| word.eq_ignore_ascii_case(b"FORCE");
    call(WeirCall::Standby(match (&args[2].to_ascii_lowercase()[..], &args[3..]) {
        (b"status", []) => StandbyCall::Status,
        (b"start", [request]) => StandbyCall::Start(request.clone()),
        (b"stop", []) => StandbyCall::Stop,
        (b"promote", rest @ ([] | [_])) if rest.iter().all(is_forced) => {
            StandbyCall::Promote { force: !rest.is_empty() }
        }
        (b"abort", rest @ ([] | [_])) if rest.iter().all(is_forced) => {
            StandbyCall::Abort { force: !rest.is_empty() }
        }
        (b"verify", []) => StandbyCall::Verify { since_ms: None },
        (b"verify", [since]) => {
            StandbyCall::Verify { since_ms: Some(weir_stream::parse_u64(since).map_err(|_| SYNTAX)?) }
        }
        (b"call", [message]) => StandbyCall::Call(message.clone()),
        _ => return Err(SYNTAX.into()),
    }))
}
