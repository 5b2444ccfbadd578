//! The `WEIR` container.

use super::{NOT_AN_INTEGER, Parsed, SYNTAX, int, is};
use crate::request::weir::WeirCall;
use crate::request::{Control, Request};
use bytes::Bytes;
use weir_admin::Operation;

/// Bounds what is forwarded to the metadata leader and repeated in errors.
const NAME_BYTES_MAX: usize = 1024;

pub(crate) fn call(call: WeirCall) -> Parsed {
    Ok(Request::Control(Control::Weir(call)))
}

pub(crate) fn init(args: &[Bytes]) -> Parsed {
    call(WeirCall::Init { dry_run: options(&args[2..], None)?.0 })
}

/// DRAIN, UNDRAIN and REMOVE.
pub(crate) fn node(args: &[Bytes], operation: fn(String) -> Operation) -> Parsed {
    call(WeirCall::Operate { operation: operation(name(&args[2])?), dry_run: options(&args[3..], None)?.0 })
}

pub(crate) fn rebalance(args: &[Bytes]) -> Parsed {
    let (dry_run, values) = options(&args[2..], Some("REPLICAS"))?;
    let replicas = match values[..] {
        [] => None,
        [count] => Some(u32::try_from(int(count)?).map_err(|_| NOT_AN_INTEGER)?),
        _ => return Err(SYNTAX.into()),
    };
    call(WeirCall::Operate { operation: Operation::Rebalance { replicas }, dry_run })
}

pub(crate) fn finalize(args: &[Bytes]) -> Parsed {
    let (dry_run, values) = options(&args[2..], Some("WITHOUT"))?;
    let without = values.into_iter().map(name).collect::<Parsed<_>>()?;
    call(WeirCall::Operate { operation: Operation::Finalize { without }, dry_run })
}

pub(crate) fn help(_: &[Bytes]) -> Parsed {
    super::help(
        "WEIR <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
        &[
            "STATUS",
            "    Return the state of all nodes, shards and operations as JSON.",
            "DRAIN <name> [DRYRUN]",
            "    Start to move all replicas off a node. DRYRUN only returns the plan.",
            "UNDRAIN <name> [DRYRUN]",
            "    Let a drained node hold replicas again, or cancel its removal.",
            "REMOVE <name> [DRYRUN]",
            "    Start to drain and remove a node.",
            "REBALANCE [REPLICAS <count>] [DRYRUN]",
            "    Start to spread replicas and leaders over nodes and zones.",
            "FINALIZE [WITHOUT <name> [WITHOUT <name> ...]] [DRYRUN]",
            "    Raise the format level after an upgrade.",
            "INIT [DRYRUN]",
            "    Create a cluster from nodes that were started with --replace.",
            "VERIFY",
            "    Compare the checksums of all replicas.",
            "PEERPORT",
            "    Return the port at which other nodes reach this one.",
            "HELP",
            "    Print this help.",
        ],
    )
}

/// Returns whether DRYRUN is present, and the value after each `keyword`.
fn options<'a>(args: &'a [Bytes], keyword: Option<&str>) -> Parsed<(bool, Vec<&'a [u8]>)> {
    let (mut dry_run, mut values, mut args) = (false, Vec::new(), args.iter());
    while let Some(word) = args.next() {
        if is(word, "DRYRUN") {
            dry_run = true;
        } else if keyword.is_some_and(|keyword| is(word, keyword)) {
            values.push(&args.next().ok_or(SYNTAX)?[..]);
        } else {
            return Err(SYNTAX.into());
        }
    }
    Ok((dry_run, values))
}

fn name(arg: &[u8]) -> Parsed<String> {
    let valid = |name: &&str| (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control);
    let name = str::from_utf8(arg).ok().filter(valid);
    Ok(name.ok_or("ERR invalid node name: `weir status` lists the nodes")?.to_owned())
}
