//! CLIENT TRACKING, CACHING, TRACKINGINFO and GETREDIR, with the error replies of Redis.

use super::{bulk, error_reply};
use crate::node::Node;
use crate::session::Session;
use crate::tracking::cache::Cache;
use bytes::Bytes;
use weir_command::error;
use weir_command::request::client::{TrackingCall, TrackingOptions};
use weir_stream::Reply;

/// Why CLIENT TRACKING ON is rejected. The text is the complete error reply.
#[derive(Debug, thiserror::Error)]
enum TrackingError {
    #[error("ERR The client ID you want redirect to does not exist")]
    NoRedirectTarget,
    #[error(
        "ERR The client ID you want redirect to does not exist on this node: open both connections to one node, or use RESP3"
    )]
    RedirectTargetElsewhere,
    #[error("ERR PREFIX option requires BCAST mode to be enabled")]
    PrefixWithoutBroadcast,
    #[error("ERR OPTIN and OPTOUT are not compatible with BCAST")]
    OptWithBroadcast,
    #[error("ERR You can't specify both OPTIN mode and OPTOUT mode")]
    OptInAndOptOut,
    #[error(
        "ERR You can't switch {0} before disabling tracking for this client, and then re-enabling it with a different mode."
    )]
    ModeSwitch(&'static str),
    #[error(
        "ERR Prefix '{first}' overlaps with {which} prefix '{second}'. Prefixes for a single client must not overlap."
    )]
    OverlappingPrefixes { first: String, which: &'static str, second: String },
    #[error("ERR no room for these prefixes: raise tracking-table-max-keys")]
    TableFull,
}

pub(super) fn execute(node: &Node, session: &mut Session, call: TrackingCall) -> Reply {
    let cache = session.cache.as_deref_mut();
    match call {
        TrackingCall::On(options) => {
            turn_on(node, session, *options).map_or_else(error_reply, |()| Reply::Ok)
        }
        TrackingCall::Off => {
            session.cache = None;
            Reply::Ok
        }
        TrackingCall::Caching(yes) => match cache {
            None => error(
                "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
            ),
            Some(cache) if yes && cache.options.opt_in || !yes && cache.options.opt_out => {
                cache.opts_next = true;
                Reply::Ok
            }
            Some(_) if yes => {
                error("ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.")
            }
            Some(_) => error("ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode."),
        },
        TrackingCall::Info => describe(cache.as_deref()),
        TrackingCall::Redirection => redirection(cache.as_deref()),
    }
}

fn turn_on(node: &Node, session: &mut Session, mut options: TrackingOptions) -> Result<(), TrackingError> {
    if let Some(id) = options.redirect.map(i64::cast_unsigned)
        && node.clients.get(id).is_none()
    {
        let is_elsewhere = node.clients.local_id(id) >= crate::client::IDS_PER_NODE;
        return Err(if is_elsewhere {
            TrackingError::RedirectTargetElsewhere
        } else {
            TrackingError::NoRedirectTarget
        });
    }
    check_modes(&options, session.cache.as_ref().map_or(&options, |cache| &cache.options))?;
    let mut prefixes = std::mem::take(&mut options.prefixes);
    check_overlap(&prefixes, session.cache.as_deref())?;
    if options.broadcast && prefixes.is_empty() {
        prefixes.push(Bytes::new());
    }
    let was_off = session.cache.is_none();
    let cache = session.cache.get_or_insert_with(|| Cache::new(&node.tracking.table, &session.client).into());
    if !cache.add_prefixes(prefixes, node.settings.tracking_table_max_keys.size()) {
        session.cache.take_if(|_| was_off);
        return Err(TrackingError::TableFull);
    }
    session.client.update(|state| state.tracking = Some(options.clone()));
    (cache.options, cache.redirect_is_broken) = (options, false);
    Ok(())
}

fn check_modes(new: &TrackingOptions, old: &TrackingOptions) -> Result<(), TrackingError> {
    if !new.broadcast && !new.prefixes.is_empty() {
        Err(TrackingError::PrefixWithoutBroadcast)
    } else if new.broadcast != old.broadcast {
        Err(TrackingError::ModeSwitch("BCAST mode on/off"))
    } else if new.broadcast && (new.opt_in || new.opt_out) {
        Err(TrackingError::OptWithBroadcast)
    } else if new.opt_in && new.opt_out {
        Err(TrackingError::OptInAndOptOut)
    } else if new.opt_in && old.opt_out || new.opt_out && old.opt_in {
        Err(TrackingError::ModeSwitch("OPTIN/OPTOUT mode"))
    } else {
        Ok(())
    }
}

fn check_overlap(new: &[Bytes], cache: Option<&Cache>) -> Result<(), TrackingError> {
    let old = cache.into_iter().flat_map(Cache::prefixes);
    let mut all: Vec<(&Bytes, usize)> = new.iter().chain(old).zip(0..).collect();
    all.sort();
    let overlap =
        |pair: &&[(&Bytes, usize)]| pair[1].0.starts_with(pair[0].0) && pair[0].1.min(pair[1].1) < new.len();
    let Some(&[a, b]) = all.windows(2).find(overlap) else { return Ok(()) };
    let (first, second) = if a.1 < b.1 { (a, b) } else { (b, a) };
    let which = if second.1 < new.len() { "another provided" } else { "an existing" };
    let [first, second] =
        [first.0, second.0].map(|prefix| weir_admin::printable(&prefix[..prefix.len().min(128)]));
    Err(TrackingError::OverlappingPrefixes { first, which, second })
}

fn redirection(cache: Option<&Cache>) -> Reply {
    Reply::Int(cache.map_or(-1, |cache| cache.options.redirect.unwrap_or(0)))
}

fn describe(cache: Option<&Cache>) -> Reply {
    let flags = |cache: &Cache| {
        let options = &cache.options;
        let all = [
            (true, "on"),
            (options.broadcast, "bcast"),
            (options.opt_in, "optin"),
            (options.opt_in && cache.opts_next, "caching-yes"),
            (options.opt_out, "optout"),
            (options.opt_out && cache.opts_next, "caching-no"),
            (options.no_loop, "noloop"),
            (cache.redirect_is_broken, "broken_redirect"),
        ];
        all.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| bulk(flag)).collect()
    };
    let prefixes = cache.into_iter().flat_map(Cache::prefixes).cloned().map(Reply::Bulk);
    Reply::Map(vec![
        (bulk("flags"), Reply::Set(cache.map_or_else(|| vec![bulk("off")], flags))),
        (bulk("redirect"), redirection(cache)),
        (bulk("prefixes"), Reply::Array(prefixes.collect())),
    ])
}
