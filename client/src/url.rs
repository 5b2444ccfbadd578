//! `redis://` and `rediss://` URLs. No error repeats any part of one, because it may contain a password.

use crate::error::Error;
use crate::options::Options;
use crate::tls::Tls;
use percent_encoding::percent_decode_str;
use std::net::Ipv6Addr;
use std::sync::Arc;

const DEFAULT_PORT: u16 = 6379;

/// Why a URL is invalid. No variant holds a part of the URL, which may contain a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum UrlError {
    #[error("it must start with redis:// or rediss://")]
    Scheme,
    #[error("write several nodes as redis://host1:port,host2:port")]
    RepeatedScheme,
    #[error("parameters are not supported, use `Options`; in a password, write ? as %3F and # as %23")]
    Parameters,
    #[error("the path must be a database number, such as /1")]
    Database,
    #[error("a host must be a name, an IPv4 address, or an IPv6 address in brackets")]
    Host,
    #[error("a port must be a number from 1 to 65535")]
    Port,
    #[error("the user or password is not UTF-8 after decoding; write % as %25")]
    Escape,
    #[error("all URLs must have the same scheme, user, password and database")]
    DifferentSettings,
}

/// Everything in a URL except its hosts. Has no `Debug`, because it contains a password.
#[derive(PartialEq)]
struct Settings {
    tls: bool,
    user: Option<String>,
    password: Option<String>,
    database: Option<u8>,
}

/// Turns addresses and URLs into `host:port` seeds, and applies the settings of the URLs to `options`.
pub(crate) fn resolve(
    addrs: impl Iterator<Item = String>,
    options: Options,
) -> Result<(Vec<Arc<str>>, Options), Error> {
    let invalid = |why: UrlError| Error::Invalid(format!("invalid connection URL: {why}"));
    let (mut seeds, mut common) = (Vec::new(), None);
    for addr in addrs {
        if !addr.contains(['/', '@']) {
            seeds.push(addr.into());
            continue;
        }
        let (hosts, settings) = parse(&addr).map_err(invalid)?;
        if common.as_ref().is_some_and(|common| *common != settings) {
            return Err(invalid(UrlError::DifferentSettings));
        }
        seeds.extend(hosts);
        common = Some(settings);
    }
    match common {
        Some(settings) => Ok((seeds, settings.apply(options)?)),
        None => Ok((seeds, options)),
    }
}

impl Settings {
    fn apply(self, mut options: Options) -> Result<Options, Error> {
        if self.user.is_some() || self.password.is_some() {
            let (user, password) = options.user.take().unwrap_or_default();
            options.user = Some((self.user.or(user), self.password.unwrap_or(password)));
        }
        if self.tls && options.tls.is_none() {
            options.tls = Some(Tls::system(&options.env)?);
        }
        options.database = self.database.unwrap_or(options.database);
        Ok(options)
    }
}

// General URL parsers reject a list of hosts, and quote their input in errors.
fn parse(url: &str) -> Result<(Vec<Arc<str>>, Settings), UrlError> {
    let (scheme, rest) = url.trim().split_once("://").unwrap_or_default();
    let tls = scheme.eq_ignore_ascii_case("rediss");
    if !tls && !scheme.eq_ignore_ascii_case("redis") {
        return Err(UrlError::Scheme);
    }
    if rest.contains("://") {
        return Err(UrlError::RepeatedScheme);
    }
    if rest.contains(['?', '#']) {
        return Err(UrlError::Parameters);
    }
    // Splitting at the last @ keeps an unescaped @ or / in the password.
    let (login, location) = rest.rsplit_once('@').unwrap_or(("", rest));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (hosts, path) = location.split_once('/').unwrap_or((location, ""));
    let database = match path {
        "" => None,
        path => Some(path.parse().map_err(|_| UrlError::Database)?),
    };
    let hosts = hosts.split(',').map(address).collect::<Result<_, _>>()?;
    Ok((hosts, Settings { tls, user: decode(user)?, password: decode(password)?, database }))
}

/// Validates `host[:port]` and adds the default port.
fn address(text: &str) -> Result<Arc<str>, UrlError> {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => (host, port.parse().ok().filter(|port| *port != 0)),
        _ => (text, Some(DEFAULT_PORT)),
    };
    let valid = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(ip) => ip.parse::<Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b)),
    };
    if !valid {
        return Err(UrlError::Host);
    }
    let port = port.ok_or(UrlError::Port)?;
    Ok(format!("{host}:{port}").into())
}

fn decode(text: &str) -> Result<Option<String>, UrlError> {
    let text = percent_decode_str(text).decode_utf8();
    let text = text.map_err(|_| UrlError::Escape)?;
    Ok((!text.is_empty()).then(|| text.into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(addrs: &[&str], options: Options) -> Result<(String, Options), Error> {
        let (seeds, options) = resolve(addrs.iter().map(|addr| addr.to_string()), options)?;
        Ok((seeds.join(" "), options))
    }

    fn login(options: &Options) -> Option<(Option<&str>, &str)> {
        options.user.as_ref().map(|(user, password)| (user.as_deref(), password.as_str()))
    }

    #[test]
    fn urls_are_split_and_decoded() {
        for (url, seeds, user, database) in [
            ("redis://db", "db:6379", None, 0),
            ("REDIS://:pw@[::1]:9/3\n", "[::1]:9", Some((None, "pw")), 3),
            ("redis://a:1,[fe80::1],10.0.0.1:3/", "a:1 [fe80::1]:6379 10.0.0.1:3", None, 0),
            ("redis://o%3Aps:a%40b%25+%23@db:9", "db:9", Some((Some("o:ps"), "a@b%+#")), 0),
            ("redis://ops:a/b@c:d,e@db:9/15", "db:9", Some((Some("ops"), "a/b@c:d,e")), 15),
            ("redis://ops@db", "db:6379", Some((Some("ops"), "")), 0),
            ("::1:7001", "::1:7001", None, 0),
        ] {
            let (found, options) = resolved(&[url], Options::default()).unwrap();
            assert_eq!((found.as_str(), login(&options), options.database), (seeds, user, database), "{url}");
        }
    }

    #[test]
    fn options_supply_what_a_url_omits() {
        let options = Options::default().user("old", "pw").database(2).tls(Tls::insecure());
        let (seeds, options) = resolved(&["redis://new@a:1", "b:2", "redis://new@c:3"], options).unwrap();
        assert_eq!((seeds.as_str(), login(&options)), ("a:1 b:2 c:3", Some((Some("new"), "pw"))));
        assert!(options.tls.is_some() && options.database == 2);
        assert_eq!(resolved(&["redis://a/0"], options).unwrap().1.database, 0);
    }

    #[test]
    fn errors_do_not_reveal_the_password() {
        for urls in [
            &["http://:secret@db"][..],
            &["app:secret@db:1"],
            &["redis:/app:secret"],
            &["redis://app:secret"],
            &["redis://:secret@"],
            &["redis://:secret@a:1,"],
            &["redis://:secret@::1"],
            &["redis://:secret@db:0"],
            &["redis://:secret@db:65536"],
            &["redis://:secret@db/256"],
            &["redis://:secret%ff@db"],
            &["redis://db?password=a@secret"],
            &["rediss://:secret@db/#insecure"],
            &["redis://:secret@a,redis://:secret@b"],
            &["redis://:secret@a", "redis://:other@b"],
            &["redis://:secret@a", "rediss://:secret@b"],
        ] {
            let error = resolved(urls, Options::default()).unwrap_err();
            assert!(matches!(&error, Error::Invalid(why) if !why.contains("secret")), "{urls:?}: {error}");
        }
    }
}
