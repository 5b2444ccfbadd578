// The cluster page: nodes, shards, running operations, and the changes seen since the console was opened.

import { get } from "./api.js";
import { Findings } from "./findings.js";
import { bytes, clock, number, plural } from "./format.js";
import { html } from "./libraries.js";
import { Badge, Card, Failure, Loading, Meter, Name, Notice, Table, Tiles, withCode } from "./widgets.js";

const EVENTS_MAX = 100;
/** A shard stays highlighted for this long after its leader changed. */
const HIGHLIGHT_MS = 15_000;

const groups = (status) => [...status.shards, status.metadata];
const groupName = (shard) => (shard == null ? "metadata" : `shard ${shard}`);

function describeTask(task) {
  const details = {
    move: () => `Move ${groupName(task.shard)} to ${task.to.join(", ")}`,
    replace: () => `Replace node ${task.node}`,
    remove: () => `Remove node ${task.node}`,
    migrate: () => `Migrate slots from shard ${task.source} to shard ${task.destination}`,
    retire: () => `Retire shard ${task.shard}`,
  };
  return details[task.kind]?.() ?? task.kind;
}

function* changes(before, after) {
  for (const node of after.nodes) {
    const was = before.nodes.find(({ name }) => name === node.name);
    if (!was) yield { tone: "good", text: `Node ${node.name} joined` };
    else if (was.up !== node.up) yield { tone: node.up ? "good" : "bad", text: `Node ${node.name} is ${node.up ? "up" : "down"}` };
  }
  for (const { name } of before.nodes) {
    if (!after.nodes.some((node) => node.name === name)) yield { tone: "warn", text: `Node ${name} left` };
  }
  for (const { shard, leader } of groups(after)) {
    const was = groups(before).find((group) => group.shard === shard);
    if (!was || was.leader === leader) continue;
    const text = leader == null ? `lost its leader ${was.leader}` : `is now led by ${leader}${was.leader ? ` instead of ${was.leader}` : ""}`;
    yield { tone: leader == null ? "bad" : "warn", text: `${shard == null ? "Metadata" : `Shard ${shard}`} ${text}`, group: groupName(shard) };
  }
  const [old, running] = [before, after].map((status) => new Set(status.operations.map(describeTask)));
  for (const task of running) if (!old.has(task)) yield { tone: "warn", text: `Started: ${task}` };
  for (const task of old) if (!running.has(task)) yield { tone: "good", text: `Ended: ${task}` };
}

function standbyTiles({ role, lag_ms: lagMs }) {
  return [["Role", role], ["Standby lag", lagMs == null ? "unknown" : `${(lagMs / 1000).toFixed(1)} s`]];
}

export async function loadCluster(previous) {
  const status = await get("cluster");
  const seen = previous ? [...changes(previous.status, status)].map((event) => ({ ...event, ms: Date.now() })) : [];
  return { status, events: [...seen.reverse(), ...(previous?.events ?? [])].slice(0, EVENTS_MAX) };
}

/** The tone and text of a badge, or null if the nodes and shards are healthy. */
export function clusterProblem(status) {
  const leaderless = groups(status).some((group) => group.leader == null);
  const changing = status.operations.length > 0 && status.nodes.every(({ up }) => up) && !status.operations.some(({ blocked }) => blocked);
  if (leaderless) return { tone: "bad", text: "Leader missing" };
  return status.healthy ? null : { tone: "warn", text: changing ? "Changing" : "Degraded" };
}

function memory({ resources }) {
  if (!resources) return "–";
  const [used, limit] = [resources.data_bytes, resources.memory_limit_bytes];
  // A full cache is no reason for alarm.
  const pinned = used - (resources.evictable_bytes ?? 0);
  return html`<${Meter} fraction=${limit ? Math.min(1, pinned / limit) : 0}>${bytes(used)} of ${bytes(limit)}<//>`;
}

function disk({ resources }) {
  if (!resources) return "–";
  const used = resources.disk_full ? 1 : 1 - resources.disk_free_bytes / Math.max(1, resources.disk_capacity_bytes);
  return html`<${Meter} fraction=${used}>${resources.disk_full ? "full" : `${bytes(resources.disk_free_bytes)} free`}<//>`;
}

function nodeState(node) {
  const [tone, text] = !node.up ? ["bad", "down"] : node.state === "active" ? ["good", "up"] : ["warn", node.state];
  return html`<span title=${node.error}><${Badge} tone=${tone}>${text}<//></span>`;
}

const NODE_COLUMNS = [
  { title: "Node", cell: (node) => html`<b><${Name} text=${node.name} /></b>` },
  { title: "State", cell: nodeState },
  { title: "Zone", cell: (node) => node.zone ?? "–" },
  { title: "Address", kind: "wide", cell: (node) => node.address },
  { title: "Version", kind: "wide", cell: (node) => node.version ?? "–" },
  { title: "Leaders", kind: "num", cell: (node) => number(node.leaders) },
  { title: "Replicas", kind: "num wide", cell: (node) => number(node.replicas) },
  { title: "Data in memory", kind: "wide", cell: memory },
  { title: "Streams on disk", kind: "num wide", cell: (node) => (node.resources ? bytes(node.resources.cold_bytes) : "–") },
  { title: "Disk", cell: disk },
  { title: "Safe to stop", kind: "wide", cell: (node) => (node.up ? (node.safe_to_stop ? "yes" : "no") : "–") },
];

function replicaBadge(status, group, replica) {
  const up = status.nodes.find((node) => node.name === replica.node)?.up;
  const lag = replica.lag ? `, ${number(replica.lag)} behind` : "";
  const [tone, note] = !up ? ["bad", "down"]
    : replica.node === group.leader ? ["leader", "leader"]
    : !replica.voter ? ["warn", `joining${lag}`]
    : replica.caught_up ? ["plain", "in sync"]
    : ["warn", group.leader == null ? "no leader" : `catching up${lag}`];
  return html`<${Badge} tone=${tone}><b>${replica.node}</b> ${note}<//>`;
}

function slots(group) {
  const count = group.slots.reduce((sum, [first, last]) => sum + last - first + 1, 0);
  return group.slots.length === 1 ? group.slots[0].join("–") : count ? `${number(count)} in ${group.slots.length} ranges` : "–";
}

const shardColumns = (status) => [
  { title: "Shard", cell: (group) => html`<b>${group.shard ?? "meta"}</b>` },
  { title: "Leader", cell: (group) => group.leader ?? html`<${Badge} tone="bad">none<//>` },
  { title: "Replicas", cell: (group) => html`<div class="badges">${group.replicas.map((replica) => replicaBadge(status, group, replica))}</div>` },
  { title: "Term", kind: "num wide", cell: (group) => number(group.term) },
  { title: "Slots", kind: "wide", cell: slots },
  { title: "Databases", kind: "wide", cell: (group) => group.databases.join(", ") || "–" },
  { title: "Commands/s", kind: "num wide", cell: (group) => (group.shard == null ? "–" : number(group.traffic.commands_per_second)) },
  { title: "Keys", kind: "num wide", cell: (group) => number(group.keys) },
  { title: "Data", kind: "num wide", cell: (group) => bytes(group.disk_bytes ? group.data_bytes + group.disk_bytes : group.data_bytes) },
];

const OPERATION_COLUMNS = [
  { title: "Operation", kind: "key", cell: describeTask },
  { title: "Progress", cell: (task) => html`<progress class="wide" max="100" value=${task.percent} /> ${task.percent}%` },
  { title: "Waiting for", kind: "prose", cell: (task) => html`${task.blocked && html`<${Badge} tone="bad">blocked<//>`} ${task.waiting_for}` },
];

export function ClusterPage({ poll }) {
  if (!poll.data) return html`<${Loading} poll=${poll} />`;
  const { status, events } = poll.data;
  const total = (field) => status.shards.reduce((sum, shard) => sum + (shard[field] ?? 0), 0);
  const of = (items, test) => `${items.filter(test).length} of ${items.length}`;
  const changed = (group) => events.some((event) => event.group === groupName(group.shard) && Date.now() - event.ms < HIGHLIGHT_MS);
  return html`
    <${Failure} error=${poll.error} />
    <${Tiles} tiles=${[
      ["Nodes up", of(status.nodes, (node) => node.up)],
      ["Shards with a leader", of(status.shards, (shard) => shard.leader != null)],
      ["Fully replicated", of(status.shards, (shard) => shard.replicas.every((replica) => replica.caught_up || !replica.voter))],
      ["Keys", number(total("keys"))],
      ["Data", bytes(total("data_bytes") + total("disk_bytes"))],
      ["Operations", number(status.operations.length)],
      ...(status.standby ? standbyTiles(status.standby) : []),
    ]} />
    ${status.warnings.map((warning) => html`<${Notice} tone="warn">${withCode(warning.message)}<//>`)}
    ${status.operations.length > 0 && html`
      <${Card} title="Running operations"><${Table} columns=${OPERATION_COLUMNS} rows=${status.operations} rowKey=${() => null} /><//>`}
    <${Card} title="Nodes"><${Table} columns=${NODE_COLUMNS} rows=${status.nodes} rowKey=${(node) => node.name} /><//>
    <${Card} title="Shards" tools=${html`<span class="hint">${plural(status.replication, "replica")} each</span>`}>
      <${Table} columns=${shardColumns(status)} rows=${groups(status)} rowKey=${(group) => groupName(group.shard)}
        rowClass=${(group) => (changed(group) ? "changed" : "")} />
    <//>
    <${Findings} ofCluster />
    <${Card} title="Events">
      ${events.length === 0
        ? html`<p class="empty">No node or leader has changed since you opened the console.</p>`
        : html`<ol class="events" aria-live="polite">${events.map((event) => html`<li class=${event.tone}><time>${clock(event.ms)}</time> ${event.text}</li>`)}</ol>`}
    <//>`;
}
