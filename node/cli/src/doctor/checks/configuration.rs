//! Risks in one node's configuration. The node also logs them when it starts.

use super::text::span;
use super::{Check, Verdict, check};
use crate::doctor::facts::{Context, Node};
use crate::doctor::gap::Fact;
use crate::doctor::report::Case;
use crate::doctor::report::Severity::{self, Critical, Note, Warning};
use crate::size::{MAXMEMORY_PERCENT_MAX, volume_bytes};
use indicatif::HumanBytes;
use std::time::Duration;

const CERTIFICATE_NOTICE: Duration = Duration::from_secs(14 * 86_400);

pub(in crate::doctor) const CHECKS: &[Check<Node>] = &[
    check("no-password", "Clients need no password", no_password),
    check("no-tls", "Client traffic is not encrypted", no_tls),
    check("certificate-expiring", "A TLS certificate needs renewal", certificate_expiring),
    check("no-maxmemory", "Nothing limits the data in memory", no_maxmemory),
    check("maxmemory-too-high", "The process can be killed before it reaches maxmemory", maxmemory_too_high),
    check("disk-small", "A volume is too small", disk_small),
    check("weak-durability", "A power loss can lose acknowledged writes", weak_durability),
    check("volatile-storage", "A data directory is in memory", volatile_storage),
    check("no-direct-io", "The WAL is written through the page cache", no_direct_io),
    check("checksums-off", "Replicas are not compared", checksums_off),
];

/// A node that listens only on loopback is probably for development.
pub(super) fn warning_if_exposed(node: &Node) -> Severity {
    if node.is_exposed() == Ok(false) { Note } else { Warning }
}

/// The unencrypted client ports, each with the change that encrypts it.
fn plaintext_ports(node: &Node) -> Fact<Vec<(u16, &'static str)>> {
    let port: u16 = node.setting("port")?;
    let ports = [
        (port, node.setting::<u16>("tls-port")? == port, "set tls-port to the same number as port"),
        (node.setting("plain-port")?, node.is_on("plain-port-tls")?, "set plain-port-tls"),
        (node.setting("replica-port").unwrap_or(0), false, "replace replica-port with tls-replica-port"),
    ];
    Ok(ports
        .into_iter()
        .filter(|(port, tls, _)| *port != 0 && !tls)
        .map(|(port, _, fix)| (port, fix))
        .collect())
}

fn no_password(node: &Node, _: &Context) -> Verdict {
    if !node.is_exposed()? || node.field::<u8>("login_required")? == 1 {
        return Ok(None);
    }
    let remedy = "run `CONFIG SET requirepass PASSWORD`, or create users and run `ACL SETUSER default off`";
    if node.is_on("protected-mode")? {
        let evidence =
            "the default user has no password, so protected mode refuses clients of other machines";
        return Ok(Some(Case::new(Warning, evidence, remedy)));
    }
    let needs_certificate =
        node.setting::<String>("tls-auth-clients")? == "yes" && plaintext_ports(node)?.is_empty();
    let evidence = "the default user has no password and protected mode is off, so anyone who reaches the node can use it";
    Ok((!needs_certificate).then(|| Case::new(Critical, evidence, remedy)))
}

fn no_tls(node: &Node, _: &Context) -> Verdict {
    if !node.is_exposed()? {
        return Ok(None);
    }
    let (ports, fixes): (Vec<_>, Vec<_>) =
        plaintext_ports(node)?.into_iter().map(|(port, fix)| (port.to_string(), fix)).unzip();
    Ok((!ports.is_empty()).then(|| {
        let evidence =
            format!("passwords and data cross the network unencrypted on port {}", ports.join(" and "));
        Case::new(
            Warning,
            evidence,
            format!("{}; see \"Enable TLS\" in docs/security.md", fixes.join(", and ")),
        )
    }))
}

fn certificate_expiring(node: &Node, _: &Context) -> Verdict {
    if node.setting::<u16>("tls-port")? == 0
        && !node.is_on("plain-port-tls")?
        && !node.is_on("tls-cluster")?
    {
        return Ok(None);
    }
    let now_s = node.field::<u64>("server_time_usec")? / 1_000_000;
    let left = Duration::from_secs(node.field::<u64>("tls_certificate_expires_s")?.saturating_sub(now_s));
    let remedy = "renew the certificate in tls-cert-file; the node reloads it by itself";
    Ok(match left {
        Duration::ZERO => Some(Case::new(Critical, "a certificate has expired", remedy)),
        _ if left > CERTIFICATE_NOTICE => None,
        _ => Some(Case::new(Warning, format!("a certificate expires in {}", span(left)), remedy)),
    })
}

/// Suggests half of the system's memory, unless writes would then soon be refused.
fn lower_maxmemory(node: &Node) -> String {
    match (node.system_memory().map(|bytes| bytes / 2), node.pinned_bytes()) {
        (Ok(half), Ok(data)) if data < half / 100 * MAXMEMORY_PERCENT_MAX => format!(
            "run `CONFIG SET maxmemory {}mb` on the node, or use the value from `weir size`, and add it to the settings",
            half >> 20
        ),
        _ => "give the node the memory and the maxmemory that `weir size` calculates".to_owned(),
    }
}

fn no_maxmemory(node: &Node, _: &Context) -> Verdict {
    Ok((node.field::<u64>("maxmemory")? == 0).then(|| {
        let evidence = "maxmemory is 0, so the system kills the process when memory runs out";
        Case::new(warning_if_exposed(node), evidence, lower_maxmemory(node))
    }))
}

fn maxmemory_too_high(node: &Node, _: &Context) -> Verdict {
    let (maxmemory, system): (u64, u64) = (node.field("maxmemory")?, node.system_memory()?);
    Ok((maxmemory > system / 100 * MAXMEMORY_PERCENT_MAX).then(|| {
        let evidence = format!(
            "maxmemory is {}, but the machine or container has {} for data, buffers and snapshots",
            HumanBytes(maxmemory),
            HumanBytes(system)
        );
        Case::new(Warning, evidence, lower_maxmemory(node))
    }))
}

fn disk_small(node: &Node, _: &Context) -> Verdict {
    let capacity: u64 = node.field("disk_capacity_bytes")?;
    let blocks: u64 = node.field("used_disk_block_files").unwrap_or(0);
    let limits = [
        (Warning, "the data in memory", node.pinned_bytes()?),
        (Note, "maxmemory", node.field("maxmemory")?),
    ];
    Ok(limits.into_iter().find_map(|(severity, what, bytes): (_, _, u64)| {
        let needed = volume_bytes(bytes, blocks);
        (capacity < needed).then(|| {
            let (capacity, bytes, blocks) = (HumanBytes(capacity), HumanBytes(bytes), HumanBytes(blocks));
            let evidence = format!(
                "the volume has {capacity} for Weir, block files take {blocks}, and {what} is {bytes}"
            );
            let remedy =
                format!("enlarge the volume or remove other files, so that Weir has {}", HumanBytes(needed));
            Case::new(severity, evidence, remedy)
        })
    }))
}

fn weak_durability(node: &Node, _: &Context) -> Verdict {
    let mode: String = node.field("durability")?;
    Ok((mode != "always").then(|| {
        let evidence =
            format!("durability is {mode}, so recent writes are lost if a majority loses power together");
        let remedy = "the mode is fixed at bootstrap, so accept the risk, or move to a new cluster with \
                      `weir backup create` and `weir backup restore`";
        Case::new(Warning, evidence, remedy)
    }))
}

fn volatile_storage(node: &Node, _: &Context) -> Verdict {
    Ok((node.field::<u8>("wal_volatile")? == 1).then(|| {
        let evidence =
            "the data directory is on tmpfs or ramfs, so a reboot erases it whatever the durability";
        let remedy = "stop the node, move the directory to a disk, and start the node with that --dir";
        Case::new(warning_if_exposed(node), evidence, remedy)
    }))
}

fn no_direct_io(node: &Node, _: &Context) -> Verdict {
    let wants_direct_io =
        node.field::<String>("os")? == "linux" && node.field::<String>("durability")? == "always";
    Ok((wants_direct_io && node.field::<u8>("wal_direct_io")? == 0).then(|| {
        let evidence = "the file system refuses direct IO, so writes are as safe but take more time and CPU";
        Case::new(Note, evidence, "accept that, or move the data directory to ext4 or XFS")
    }))
}

fn checksums_off(node: &Node, _: &Context) -> Verdict {
    Ok((node.setting::<u64>("checksum-interval-ms")? == 0).then(|| {
        let evidence = "checksum-interval-ms is 0, so replicas that differ go unnoticed";
        Case::new(Note, evidence, "remove that setting, or run `weir verify` regularly")
    }))
}
