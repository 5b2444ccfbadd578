// A consumer group: its consumers, and its pending entries by age.

import { acknowledge, claim, deleteConsumer } from "./actions.js";
import { get, usePoll } from "./api.js";
import { Policy } from "./delivery.js";
import { duration, number } from "./format.js";
import { html, useEffect, useState } from "./libraries.js";
import { giveBack } from "./repairs.js";
import { REFRESH_MS, age } from "./streams.js";
import { Badge, Card, Failure, Id, Loading, Name, Table } from "./widgets.js";

const PAGE = 10;
const CONSUMERS_PAGE = 10;
const CONSUMERS_MAX = 1000;
/** The server's work per consumer, which slows the polling of very large groups. */
const COST_US_PER_CONSUMER = 5;
/** The bounds are those of `pending_older`. */
const AGES = [["under 1 min", 0], ["1–5 min", 60_000], ["5–15 min", 300_000], ["15–60 min", 900_000], ["over 1 h", 3_600_000]];

function Ages({ group }) {
  const atLeast = [group.pending, ...group.pending_older, 0];
  const counts = AGES.map((_, at) => Math.max(0, atLeast[at] - atLeast[at + 1]));
  return html`
    <div class="ages">
      <div class="stack">${counts.map((count, at) => count > 0 && html`<div class="age-${at}" style=${{ flexGrow: count }} />`)}</div>
      <div class="legend">${AGES.map(([label], at) => html`<span class="age-${at}">${label} <b>${number(counts[at])}</b></span>`)}</div>
    </div>`;
}

function Consumers({ of, poll, candidates, act, showMore }) {
  const columns = [
    { title: "Consumer", kind: "key", cell: ({ name, stuck }) => html`<${Name} text=${name} /> ${stuck && html`<${Badge} tone="bad">stuck<//>`}` },
    { title: "Pending", kind: "num", cell: (consumer) => number(consumer.pending) },
    { title: "Last seen", kind: "num wide", cell: (consumer) => `${duration(consumer.idle_ms)} ago` },
    {
      title: "",
      kind: "num buttons",
      cell: ({ name: consumer, pending, stuck }) => html`
        <button class=${stuck ? "primary" : ""} disabled=${pending === 0} onClick=${() => act(giveBack({ ...of, consumer }))}>Give back…</button>
        <button disabled=${pending === 0} onClick=${() => act(claim({ ...of, consumer }, candidates))}>Claim…</button>
        <button onClick=${() => act(deleteConsumer({ ...of, consumer }))}>Delete…</button>`,
    },
  ];
  const { consumers, total } = poll.data ?? {};
  return html`
    <${Card} title="Consumers" tools=${html`<span class="hint">of group <${Name} text=${of.group} /></span>`}>
      ${!consumers ? html`<${Loading} poll=${poll} />` : html`
        <${Failure} error=${poll.error} />
        <${Table} columns=${columns} rows=${consumers} rowKey=${({ name }) => name} empty="No consumer has read from this group." />
        <footer>
          <span class="hint">A stuck consumer has held an entry for over a minute.</span>
          ${total > consumers.length && html`
            <span>${number(consumers.length)} of ${number(total)}</span>
            <button disabled=${consumers.length >= CONSUMERS_MAX} onClick=${showMore}>More</button>`}
        </footer>`}
    <//>`;
}

function PendingEntries({ of, group, changes, candidates, act, open }) {
  // The last ID of each page before this one.
  const [pages, setPages] = useState([]);
  const [minIdleMs, setMinIdleMs] = useState(0);
  // A selection outlives its rows: otherwise a refresh could turn "Acknowledge 1" into "Acknowledge all".
  const [ids, setIds] = useState([]);
  const request = { ...of, after: pages.at(-1), min_idle_ms: minIdleMs, count: PAGE };
  const poll = usePoll(JSON.stringify(request), REFRESH_MS, () => get("pending", request));
  useEffect(() => void (changes && poll.refresh()), [changes]);
  const { pending, more } = poll.data ?? {};
  useEffect(() => setIds([]), [changes, pages]);
  const selection = ids.length > 0 ? { ...of, ids } : { ...of, min_idle_ms: minIdleMs };
  const toggle = (id) => setIds(ids.includes(id) ? ids.filter((other) => other !== id) : [...ids, id]);
  const columns = [
    { title: "", cell: ({ id }) => html`<input type="checkbox" aria-label="Select ${id}" checked=${ids.includes(id)} onChange=${() => toggle(id)} />` },
    { title: "ID", kind: "id", cell: ({ id }) => html`<${Id} id=${id} open=${open} />` },
    { title: "Consumer", kind: "key wide", cell: (row) => row.idle_ms != null && html`<${Name} text=${row.consumer} />` },
    { title: "Age", kind: "num", cell: (row) => (row.idle_ms == null ? "released" : age(row.idle_ms)) },
    { title: "Deliveries", kind: "num", cell: (row) => number(row.deliveries) },
  ];
  function filter({ target }) {
    setMinIdleMs(Number(target.value));
    setPages([]);
  }
  const tools = html`
    <select aria-label="Minimum age" value=${minIdleMs} onChange=${filter}>
      ${AGES.map(([, ms]) => html`<option value=${ms}>${ms === 0 ? "Any age" : `Over ${ms / 60_000} min`}</option>`)}
    </select>`;
  const scope = ids.length > 0 ? ids.length : "all";
  return html`
    <${Card} title="Pending entries" tools=${tools}>
      ${group.pending > 0 && group.pending_older && html`<${Ages} group=${group} />`}
      ${!pending ? html`<${Loading} poll=${poll} />` : html`
        <${Failure} error=${poll.error} />
        <${Table} columns=${columns} rows=${pending} rowKey=${({ id }) => id} empty="No pending entries." />
        <footer>
          <button disabled=${pending.length === 0} onClick=${() => act(giveBack(selection))}>Give back ${scope}…</button>
          <button disabled=${pending.length === 0} onClick=${() => act(claim(selection, candidates))}>Claim ${scope}…</button>
          <button disabled=${pending.length === 0} onClick=${() => act(acknowledge(selection))}>Acknowledge ${scope}…</button>
          <span class="hint" />
          <button disabled=${pages.length === 0} onClick=${() => setPages(pages.slice(0, -1))}>Previous</button>
          <button disabled=${!more} onClick=${() => setPages([...pages, pending.at(-1).id])}>Next</button>
        </footer>`}
    <//>`;
}

export function Group({ at, group, nowMs, changes, act, open }) {
  const of = { ...at, group: group.name };
  const [count, setCount] = useState(CONSUMERS_PAGE);
  const poll = usePoll(count, REFRESH_MS, async () => {
    const list = await get("consumers", { ...of, count });
    return { ...list, cost_us: list.total * COST_US_PER_CONSUMER };
  });
  useEffect(() => void (changes && poll.refresh()), [changes]);
  const active = (poll.data?.consumers ?? []).filter(({ stuck }) => !stuck).toSorted((a, b) => a.idle_ms - b.idle_ms);
  const candidates = active.map(({ name }) => name);
  return html`
    <${Policy} of=${of} nowMs=${nowMs} changes=${changes} act=${act} open=${open} />
    <div class="columns">
      <${Consumers} of=${of} poll=${poll} candidates=${candidates} act=${act} showMore=${() => setCount(count * 10)} />
      <${PendingEntries} of=${of} group=${group} changes=${changes} candidates=${candidates} act=${act} open=${open} />
    </div>`;
}
