//! The ACL command.

use super::error_reply;
use crate::client::binding::Binding;
use crate::control::error::ChangeError;
use crate::control::users::{Edit, change};
use crate::node::Node;
use bytes::Bytes;
use std::sync::Arc;
use weir_cluster::acl::check::{self, Checked};
use weir_cluster::acl::user::{Selector, User};
use weir_command::errors::wrong_arity;
use weir_command::facts::{self, CATEGORIES};
use weir_command::request::acl::AclCall;
use weir_command::{error, table};
use weir_stream::Reply;

/// Why ACL SETUSER or DELUSER failed. The text is the complete error reply.
#[derive(Debug, thiserror::Error)]
enum AclError {
    #[error("ERR {0}")]
    InvalidRule(String),
    /// The subcommand does not change any user.
    #[error("ERR nothing to change")]
    NotAChange,
    #[error(transparent)]
    Change(#[from] ChangeError),
}

fn bulk(text: impl Into<Bytes>) -> Reply {
    Reply::Bulk(text.into())
}

fn word(text: &'static str) -> Reply {
    Reply::Bulk(Bytes::from_static(text.as_bytes()))
}

/// Executes a subcommand that needs no other node. Returns any other as the error, to be passed to [`later`].
pub(super) fn now(node: &Node, user: &Bytes, call: AclCall) -> Result<Reply, AclCall> {
    Ok(match call {
        AclCall::WhoAmI => Reply::Bulk(user.clone()),
        AclCall::List => {
            let line =
                |user: &Arc<Checked>| bulk([&b"user "[..], &user.name, b" ", &user.user.describe()].concat());
            Reply::Array(node.acl.all().iter().map(line).collect())
        }
        AclCall::Users => Reply::Array(node.acl.all().iter().map(|user| bulk(user.name.clone())).collect()),
        AclCall::GetUser(name) => match node.acl.get(&name) {
            Some(user) => describe(&user.user),
            None => Reply::NilBulk,
        },
        AclCall::Categories => Reply::Array(CATEGORIES.iter().map(|name| word(&name[1..])).collect()),
        AclCall::Category(category) => {
            Reply::Array(facts::of_category(category).into_iter().map(word).collect())
        }
        AclCall::GenPass { digits } => {
            let mut bytes = vec![0; digits.div_ceil(2)];
            node.env.rng.fill(&mut bytes);
            let mut text: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            text.truncate(digits);
            bulk(text)
        }
        AclCall::Log { count } => node.acl_log.show(count, node.env.clock.wall_ms()),
        AclCall::LogReset => {
            node.acl_log.reset();
            Reply::Ok
        }
        AclCall::DryRun { name, args } => dry_run(node, &name, &args),
        call @ (AclCall::SetUser { .. } | AclCall::DelUser(_)) => return Err(call),
    })
}

/// Executes ACL SETUSER or DELUSER, which change the users of the whole cluster.
pub(super) async fn later(node: &Arc<Node>, call: AclCall, session: Option<&Binding>) -> Reply {
    let changed: Result<Reply, AclError> = match call {
        AclCall::SetUser { name, rules } => {
            change(&node.metadata, &node.acl, session, |users| {
                let rules: Vec<&[u8]> = rules.iter().map(|rule| &rule[..]).collect();
                let old = users.get(&name[..]).cloned().unwrap_or_default();
                let new = old.with_rules(&rules).map_err(AclError::InvalidRule)?;
                let put = match users.get(&name[..]) == Some(&new) {
                    true => Vec::new(),
                    false => vec![(name.clone(), new)],
                };
                Ok((Edit { put, remove: Vec::new() }, Reply::Ok))
            })
            .await
        }
        AclCall::DelUser(names) => {
            change(&node.metadata, &node.acl, session, |users| {
                let mut remove: Vec<Bytes> =
                    names.iter().filter(|name| users.contains_key(&name[..])).cloned().collect();
                remove.sort();
                remove.dedup();
                let count = remove.len() as i64;
                Ok((Edit { put: Vec::new(), remove }, Reply::Int(count)))
            })
            .await
        }
        _ => Err(AclError::NotAChange),
    };
    changed.unwrap_or_else(error_reply)
}

fn describe(user: &User) -> Reply {
    let mut fields = vec![
        (word("flags"), Reply::Set(user.flags().into_iter().map(word).collect())),
        (word("passwords"), Reply::Array(user.passwords.iter().map(|hash| bulk(hash.clone())).collect())),
    ];
    fields.extend(describe_selector(&user.root));
    let selectors = user.selectors.iter().map(|selector| Reply::Map(describe_selector(selector)));
    fields.push((word("selectors"), Reply::Array(selectors.collect())));
    Reply::Map(fields)
}

fn describe_selector(selector: &Selector) -> Vec<(Reply, Reply)> {
    vec![
        (word("commands"), bulk(selector.describe_commands())),
        (word("keys"), bulk(selector.describe_keys())),
        (word("channels"), bulk(selector.describe_channels())),
    ]
}

fn dry_run(node: &Node, name: &[u8], args: &[Bytes]) -> Reply {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let Some(user) = node.acl.get(name) else {
        return error(format!("ERR User '{}' not found", text(name)));
    };
    let container = table::find(&args[0]);
    let row = match (container, args.get(1)) {
        (Some(row), Some(sub)) if !row.subs.is_empty() => table::find_sub(row, sub),
        (row, _) => row,
    };
    let Some(row) = row else { return error(format!("ERR Command '{}' not found", text(&args[0]))) };
    if !row.arity_fits(args.len()) {
        return wrong_arity(row.name).into();
    }
    match user.check(row, args) {
        Ok(()) => Reply::Ok,
        Err(denied) => bulk(check::refusal(denied, &user, row, args, true)),
    }
}
