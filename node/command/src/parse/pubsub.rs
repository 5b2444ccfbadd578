//! PUBLISH, SUBSCRIBE and similar commands.

use super::*;
use crate::request::Control;
use crate::request::pubsub::{Message, PubSubCall, Question, Scope, SubscriptionKind};

fn call(call: PubSubCall) -> Parsed {
    Ok(Request::Control(Control::PubSub(call)))
}

fn message(scope: Scope, args: &[Bytes]) -> Parsed {
    call(PubSubCall::Publish(Message { scope, channel: args[1].clone(), payload: args[2].clone() }))
}

pub(crate) fn publish(args: &[Bytes]) -> Parsed {
    message(Scope::Cluster, args)
}

pub(crate) fn spublish(args: &[Bytes]) -> Parsed {
    message(Scope::Shard, args)
}

pub(crate) fn subscribe(args: &[Bytes]) -> Parsed {
    call(PubSubCall::Subscribe(SubscriptionKind::Channel, args[1..].to_vec()))
}

pub(crate) fn psubscribe(args: &[Bytes]) -> Parsed {
    call(PubSubCall::Subscribe(SubscriptionKind::Pattern, args[1..].to_vec()))
}

pub(crate) fn ssubscribe(args: &[Bytes]) -> Parsed {
    call(PubSubCall::Subscribe(SubscriptionKind::ShardChannel, args[1..].to_vec()))
}

pub(crate) fn unsubscribe(args: &[Bytes]) -> Parsed {
    call(PubSubCall::Unsubscribe(SubscriptionKind::Channel, args[1..].to_vec()))
}

pub(crate) fn punsubscribe(args: &[Bytes]) -> Parsed {
    call(PubSubCall::Unsubscribe(SubscriptionKind::Pattern, args[1..].to_vec()))
}

pub(crate) fn sunsubscribe(args: &[Bytes]) -> Parsed {
    call(PubSubCall::Unsubscribe(SubscriptionKind::ShardChannel, args[1..].to_vec()))
}

fn names(kind: SubscriptionKind, args: &[Bytes]) -> Parsed {
    match &args[2..] {
        [] => call(PubSubCall::Tell(Question::Names(kind, None))),
        [pattern] => call(PubSubCall::Tell(Question::Names(kind, Some(pattern.clone())))),
        _ => Err(sub_syntax(args)),
    }
}

pub(crate) fn channels(args: &[Bytes]) -> Parsed {
    names(SubscriptionKind::Channel, args)
}

pub(crate) fn shardchannels(args: &[Bytes]) -> Parsed {
    names(SubscriptionKind::ShardChannel, args)
}

pub(crate) fn numsub(args: &[Bytes]) -> Parsed {
    call(PubSubCall::Tell(Question::Listeners(SubscriptionKind::Channel, args[2..].to_vec())))
}

pub(crate) fn shardnumsub(args: &[Bytes]) -> Parsed {
    call(PubSubCall::Tell(Question::Listeners(SubscriptionKind::ShardChannel, args[2..].to_vec())))
}

pub(crate) fn numpat(_: &[Bytes]) -> Parsed {
    call(PubSubCall::Tell(Question::Patterns))
}

pub(crate) fn help(_: &[Bytes]) -> Parsed {
    super::help(
        "PUBSUB <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
        &[
            "CHANNELS [<pattern>]",
            "    List the channels that have subscribers on this node.",
            "NUMPAT",
            "    Count the patterns that have subscribers on this node.",
            "NUMSUB [<channel> ...]",
            "    Count the subscribers of each given channel on this node. Patterns do not count.",
            "SHARDCHANNELS [<pattern>]",
            "    List the shard channels that have subscribers on this node.",
            "SHARDNUMSUB [<shardchannel> ...]",
            "    Count the subscribers of each given shard channel on this node.",
            "HELP",
            "    Print this help.",
        ],
    )
}
