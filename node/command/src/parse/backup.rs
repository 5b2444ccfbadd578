//! `WEIR BACKUP`.

use super::policy::{Bare, quantity};
use super::weir::call;
use super::{Parsed, SYNTAX, is};
use crate::request::weir::{BackupCall, WeirCall};
use bytes::Bytes;

const BASE_INTERVAL_MS_MIN: u64 = 1000;

pub(crate) fn backup(args: &[Bytes]) -> Parsed {
    let start = |url: &[u8], base_interval_ms| match str::from_utf8(url) {
        Ok(url) => Ok(BackupCall::Start { url: url.to_owned(), base_interval_ms }),
        Err(_) => Err("ERR the URL is not UTF-8"),
    };
    call(WeirCall::Backup(match &args[2..] {
        [word] if is(word, "STATUS") => BackupCall::Status,
        [word] if is(word, "STOP") => BackupCall::Stop,
        [word, url] if is(word, "START") => start(url, None)?,
        [word, url, option, ms] if is(word, "START") && is(option, "BASEINTERVAL") => {
            let ms = Some(quantity("BASEINTERVAL", ms, Bare::Milliseconds, i64::MAX as u64)?)
                .filter(|ms| *ms >= BASE_INTERVAL_MS_MIN);
            start(url, Some(ms.ok_or("ERR the base interval must be at least 1000 ms")?))?
        }
        [word, pairs @ ..] if is(word, "SETTINGS") && pairs.len().is_multiple_of(2) => {
            let pairs = pairs.as_chunks::<2>().0.iter().map(|pair| (pair[0].clone(), pair[1].clone()));
            return call(WeirCall::BackupSettings(pairs.collect()));
        }
        _ => return Err(SYNTAX.into()),
    }))
}
