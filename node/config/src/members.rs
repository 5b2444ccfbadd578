//! The `cluster` and `join` lists. Hosts keep their spelling, because nodes store the list and compare it.

use crate::error::AddressError;
use crate::ports::PEER_PORT_OFFSET;
use serde::Deserialize;

/// One node in the `cluster` list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, Deserialize)]
pub struct Member {
    /// Its name.
    pub name: String,
    /// Host that clients and peers reach it at.
    pub host: String,
    /// Client port.
    pub port: u16,
}

impl Member {
    /// `host:port` of its default peer port.
    pub fn peer_addr(&self) -> String {
        format!("{}:{}", self.host, self.port.saturating_add(PEER_PORT_OFFSET))
    }
}

impl std::fmt::Display for Member {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}={}:{}", self.name, self.host, self.port)
    }
}

/// `n1=HOST:PORT,n2=HOST:PORT`. White space and semicolons also separate members.
///
/// # Errors
/// A message that names the first malformed member.
pub fn parse_members(text: &str) -> Result<Vec<Member>, String> {
    parse_member_list(text).map_err(|error| error.to_string())
}

fn parse_member_list(text: &str) -> Result<Vec<Member>, AddressError> {
    let text = text.split('=').map(str::trim).collect::<Vec<_>>().join("=");
    crate::value::split_list(&text).map(parse_member).collect()
}

fn parse_member(part: &str) -> Result<Member, AddressError> {
    let wrong = || AddressError::MalformedMember(part.to_owned());
    let (name, addr) = part.split_once('=').ok_or_else(wrong)?;
    let (host, port) = addr.rsplit_once(':').ok_or_else(wrong)?;
    if !is_name(name) || host.is_empty() {
        return Err(wrong());
    }
    let port = match port.parse() {
        Ok(port) => port,
        Err(_) if !port.is_empty() && port.bytes().all(|digit| digit.is_ascii_digit()) => {
            return Err(AddressError::MemberPortOutOfRange(part.to_owned()));
        }
        Err(_) => return Err(wrong()),
    };
    Ok(Member { name: name.to_owned(), host: host.to_owned(), port })
}

/// Whether `text` can be the name of a node or a zone.
pub(crate) fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

/// The client address of a node to join through.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Seed {
    /// A host name or an IP address.
    pub host: String,
    /// Its client port.
    pub port: u16,
}

impl std::fmt::Display for Seed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

fn parse_seed(part: &str) -> Result<Seed, AddressError> {
    if part.contains('@') {
        return Err(AddressError::CredentialsInSeed);
    }
    let address = part.split_once("://").map_or(part, |(_, rest)| rest).trim_end_matches('/');
    let seed = address.rsplit_once(':').and_then(|(host, port)| {
        let ipv6 = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let valid = ipv6.map_or_else(|| is_name(host), |ip| ip.parse::<std::net::Ipv6Addr>().is_ok());
        Some(Seed { host: host.to_owned(), port: port.parse().ok().filter(|port| valid && *port != 0)? })
    });
    seed.ok_or_else(|| AddressError::MalformedSeed(part.to_owned()))
}

pub(crate) fn seed_list<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Vec<Seed>, D::Error> {
    let text = String::deserialize(deserializer)?;
    crate::value::split_list(&text).map(|part| parse_seed(part).map_err(serde::de::Error::custom)).collect()
}

pub(crate) fn member_list<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<Member>, D::Error> {
    let text = String::deserialize(deserializer)?;
    parse_member_list(&text).map_err(serde::de::Error::custom)
}
