//! `redis://` and `rediss://` URLs. No error repeats any part of one, because it may hold a password.

use percent_encoding::percent_decode_str;

const DEFAULT_PORT: u16 = 7001;

/// Why a URL is invalid. No variant holds a part of the URL, which may contain a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UrlError {
    #[error("the scheme is neither redis nor rediss")]
    Scheme,
    #[error("the host is invalid")]
    InvalidHost,
    #[error("the host is missing")]
    MissingHost,
    #[error("the port is not a number from 1 to 65535")]
    Port,
    #[error("only /0 may follow the port: remove the rest (to import into a database, pass --map-db 0=1)")]
    Path,
    #[error("a %-escape is not UTF-8 (write % as %25)")]
    Escape,
}

pub(crate) struct Url {
    pub(crate) tls: bool,
    /// `host:port`.
    pub(crate) address: String,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
}

impl Url {
    /// The scheme and the port are optional.
    pub(crate) fn parse(text: &str) -> Result<Url, UrlError> {
        Url::parse_with_port(text, DEFAULT_PORT)
    }

    pub(crate) fn parse_with_port(text: &str, default_port: u16) -> Result<Url, UrlError> {
        let text = text.trim();
        let (scheme, rest) = text.split_once("://").unwrap_or(("redis", text));
        let tls = scheme.eq_ignore_ascii_case("rediss");
        if !tls && !scheme.eq_ignore_ascii_case("redis") {
            return Err(UrlError::Scheme);
        }
        // Splitting at the last @ keeps an unescaped /, # or @ in the password, where a strict parser would take a
        // part of the password for the host.
        let (login, location) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let uri: http::Uri = format!("redis://{location}").parse().map_err(|_| UrlError::InvalidHost)?;
        let authority = uri.authority().filter(|a| !a.host().is_empty()).ok_or(UrlError::MissingHost)?;
        let port = match authority.port_u16() {
            None if authority.as_str() == authority.host() => default_port,
            None | Some(0) => return Err(UrlError::Port),
            Some(port) => port,
        };
        if !matches!(uri.path(), "" | "/" | "/0") || uri.query().is_some() {
            return Err(UrlError::Path);
        }
        let address = format!("{}:{port}", authority.host());
        Ok(Url { tls, address, user: decode(user)?, password: decode(password)? })
    }
}

/// Splits a final `/N` off a URL.
pub(crate) fn split_database(text: &str) -> (&str, Option<u64>) {
    let in_path = text.trim().rsplit_once('/').filter(|(rest, _)| !rest.ends_with('/'));
    match in_path.map(|(rest, last)| (rest, last.parse())) {
        Some((rest, Ok(database))) => (rest, Some(database)),
        _ => (text, None),
    }
}

fn decode(text: &str) -> Result<Option<String>, UrlError> {
    let text = percent_decode_str(text).decode_utf8().map_err(|_| UrlError::Escape)?;
    Ok((!text.is_empty()).then(|| text.into_owned()))
}

/// Hides the user and password of a URL in a command-line argument.
pub fn redact(argument: &str) -> String {
    let Some((login, location)) = argument.rsplit_once('@').filter(|(login, _)| login.contains(':')) else {
        return argument.to_owned();
    };
    let after_flag = || login.find('=').filter(|_| login.starts_with("--")).map_or(0, |at| at + 1);
    let start = login.find("://").map_or_else(after_flag, |at| at + 3);
    format!("{}***@{location}", &login[..start])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_split_and_decoded() {
        for (text, expected) in [
            ("redis://db", (false, "db:7001", None, None)),
            ("db:8001", (false, "db:8001", None, None)),
            ("REDISS://:pw@[::1]:9/0\n", (true, "[::1]:9", None, Some("pw"))),
            ("redis://o%3Aps:a%40b%25+c@db:9/", (false, "db:9", Some("o:ps"), Some("a@b%+c"))),
            ("redis://ops:a/b#c@d:e?@db:9", (false, "db:9", Some("ops"), Some("a/b#c@d:e?"))),
            ("redis://ops@db", (false, "db:7001", Some("ops"), None)),
        ] {
            let url = Url::parse(text).unwrap();
            assert_eq!((url.tls, &*url.address, url.user.as_deref(), url.password.as_deref()), expected);
        }
    }

    #[test]
    fn malformed_urls_are_rejected() {
        for text in ["", "http://db", "redis://:9", "ops:pw", "db:65536", "db:0", "db/1", "db?a=b", ":%ff@db"]
        {
            assert!(Url::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_logins_are_redacted() {
        assert_eq!(redact("--uri=redis://ops:a@b@db:9"), "--uri=redis://***@db:9");
        assert_eq!(redact("--url=:pw@db"), "--url=***@db");
        assert_eq!(redact("worker@host"), "worker@host");
    }
}
