// One stream: its rates and backlog, its groups, and its entries.

import { ActionDialog, setPosition, trim } from "./actions.js";
import { get, usePoll } from "./api.js";
import { Chart, rates, record } from "./chart.js";
import { DeadLetters, Timers } from "./delivery.js";
import { Entries, EntryDialog } from "./entries.js";
import { Findings } from "./findings.js";
import { bytes, number, rate } from "./format.js";
import { Group } from "./group.js";
import { html, useState } from "./libraries.js";
import { editRetention, publish } from "./repairs.js";
import { Search } from "./search.js";
import { OLD_MS, REFRESH_MS, age, deadLetters } from "./streams.js";
import { Card, Failure, Id, Loading, Name, NameLink, Table, Tiles, link } from "./widgets.js";

async function load(at, groupName) {
  const stream = await get("stream", at);
  const named = stream.groups.filter(({ name_bytes }) => !name_bytes);
  const group = named.find(({ name }) => name === groupName) ?? named.find(({ oldest_pending_ms }) => oldest_pending_ms >= OLD_MS) ?? named[0];
  const sample = { ms: stream.now_ms, entries_added: stream.entries_added, length: stream.length, lag: group?.lag, pending: group?.pending };
  return { ...stream, group, samples: await record(JSON.stringify([at.db, at.key, group?.name]), sample, { ...at, group: group?.name }) };
}

function Charts({ samples, group }) {
  const values = (field) => samples.map((sample) => sample[field]);
  const perSecond = { Added: rates(samples, ({ entries_added: added }) => added) };
  if (group) {
    perSecond.Delivered = rates(samples, ({ entries_added: added, lag }) => added - lag);
    perSecond.Acknowledged = rates(samples, ({ entries_added: added, lag, pending }) => added - lag - pending);
  }
  return html`
    <div class="columns">
      <${Chart} title="Entries per second" samples=${samples} series=${perSecond} />
      ${group
        ? html`<${Chart} title="Backlog of the group" samples=${samples} series=${{ Lag: values("lag"), Pending: values("pending") }} />`
        : html`<${Chart} title="Length" samples=${samples} series=${{ Entries: values("length") }} />`}
    </div>`;
}

const groupColumns = (at, act) => [
  { title: "Group", kind: "key", cell: ({ name, name_bytes }) => html`<${NameLink} text=${name} cut=${name_bytes} href=${link("stream", { ...at, group: name })} />` },
  { title: "Consumers", kind: "num wide", cell: (group) => number(group.consumers) },
  { title: "Lag", kind: "num", cell: (group) => `${group.lag_exact ? "" : "≤ "}${number(group.lag)}` },
  { title: "Pending", kind: "num", cell: (group) => number(group.pending) },
  { title: "Oldest pending", kind: "num wide", cell: (group) => age(group.oldest_pending_ms) },
  { title: "Position", kind: "num wide id", cell: (group) => html`<${Id} id=${group.last_delivered_id} />` },
  { title: "", kind: "num", cell: (group) => !group.name_bytes && html`<button onClick=${() => act(setPosition({ ...at, group: group.name }))}>Move…</button>` },
];

export function StreamPage({ params }) {
  const at = { db: Number(params.db ?? 0), key: params.key };
  // A group is chosen once (one with old pending entries, or else the largest backlog), so that the page does not change under the cursor.
  const poll = usePoll(JSON.stringify([params.group]), REFRESH_MS, (previous) => load(at, params.group ?? previous?.group?.name));
  const [action, act] = useState();
  const [openedId, open] = useState();
  const [changes, setChanges] = useState(0);
  const stream = poll.data;
  function changed() {
    poll.refresh();
    setChanges(changes + 1);
  }
  const title = html`
    <div class="title">
      <h1><${Name} text=${at.key} /></h1>
      <span class="hint">database ${at.db}${stream && `, shard ${stream.shard}`}</span>
      ${stream && html`
        <div class="tools">
          <button onClick=${() => act(publish(at))}>Publish…</button>
          <button onClick=${() => act(editRetention(at))}>Retention…</button>
          <button onClick=${() => act(trim(at, stream))}>Trim…</button>
        </div>`}
    </div>`;
  if (!stream) return html`${title}<${Loading} poll=${poll} />`;
  const { group, groups, samples } = stream;
  const hidden = stream.group_count - groups.length;
  return html`
    ${title}
    <${Failure} error=${poll.error} />
    <${Tiles} tiles=${[
      ["Length", number(stream.length)],
      ["Added/s", rate(rates(samples, ({ entries_added: added }) => added).at(-1))],
      ["Lag", number(stream.lag)],
      ["Pending", number(stream.pending)],
      ["Dead letters", deadLetters(stream)],
      ["Consumers", number(stream.consumers)],
      ["Memory", bytes(stream.memory_bytes)],
      ["On disk", bytes(stream.disk_bytes)],
    ]} />
    <${Findings} at=${at} changes=${changes} />
    <${DeadLetters} at=${at} isKnown=${params.letters !== undefined} isEmpty=${stream.length === 0} changes=${changes} act=${act} open=${open} />
    <${Charts} samples=${samples} group=${group} />
    <${Card} title="Groups" tools=${hidden > 0 && html`<span class="hint">${number(hidden)} with a smaller backlog are not shown</span>`}>
      <${Table} columns=${groupColumns(at, act)} rows=${groups.toSorted((a, b) => a.name.localeCompare(b.name))} rowKey=${({ name }) => name}
        rowClass=${(row) => (row === group && groups.length > 1 ? "selected" : "")} empty="This stream has no consumer groups." />
    <//>
    ${group && html`<${Group} key=${group.name} at=${at} group=${group} nowMs=${stream.now_ms} changes=${changes} act=${act} open=${open} />`}
    <${Timers} at=${at} nowMs=${stream.now_ms} changes=${changes} act=${act} />
    <${Search} at=${at} open=${open} />
    <${Entries} at=${at} changes=${changes} open=${open} />
    ${action && html`<${ActionDialog} action=${action} onChange=${changed} onClose=${() => act(null)} />`}
    ${openedId && html`<${EntryDialog} at=${at} id=${openedId} onClose=${() => open(null)} />`}`;
}
