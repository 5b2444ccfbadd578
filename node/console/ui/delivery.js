// A group's policy, a stream's timers, and dead letters.

import { purge, replay } from "./actions.js";
import { get, usePoll } from "./api.js";
import { fields } from "./entries.js";
import { bytes, duration, number, setting } from "./format.js";
import { Keys } from "./keys.js";
import { html, useEffect, useState } from "./libraries.js";
import { cancelTimer, editPolicy, pause, removePolicy, resume } from "./repairs.js";
import { REFRESH_MS } from "./streams.js";
import { Badge, Card, Failure, Id, Loading, Name, NameLink, Notice, Table, link } from "./widgets.js";

const PAGE = 10;
const TIMERS_MAX = 200;
const KEYS_MAX = 1000;
/** The server's work per key of a group, all of which it visits to list some. */
const COST_US_PER_KEY = 0.5;
/** How often a policy or timers are looked for while there are none. */
const ABSENT_MS = 15_000;
/** The server's work per KiB that it reads, which slows the polling of very large entries. */
const COST_US_PER_KIB = 3;

const cost = (rows) => (rows.reduce((sum, row) => sum + row.bytes, 0) / 1024) * COST_US_PER_KIB;

/** Polls slowly until `isPresent` accepts the data. */
function useOptional(key, load, isPresent) {
  const [present, setPresent] = useState(false);
  const poll = usePoll(key, present ? REFRESH_MS : ABSENT_MS, load);
  useEffect(() => void (poll.data && setPresent(isPresent(poll.data))), [poll.data]);
  return poll;
}

const Facts = ({ facts }) => html`
  <dl class="facts">${facts.map(([label, value]) => html`<div><dt>${label}</dt><dd>${value}</dd></div>`)}</dl>`;

async function loadPolicy(of, count, value) {
  const [{ policy }, { flow, keys, partial }] = await Promise.all([get("policy", of), get("keys", { ...of, count, value })]);
  const { settings } = policy ? await get("settings", of) : { settings: [] };
  const limits = Object.fromEntries(settings.map(({ name, value }) => [name, value]));
  return { policy, limits, flow, keys, partial, lookedUp: value, cost_us: flow.keys * COST_US_PER_KEY };
}

export function Policy({ of, nowMs, changes, act, open }) {
  const [count, setCount] = useState(PAGE);
  // The ordering key that the operator has looked up.
  const [value, setValue] = useState();
  const poll = useOptional("policy", () => loadPolicy(of, count, value), ({ policy, flow }) => policy !== null || flow.paused);
  useEffect(() => void ((changes || count > PAGE) && poll.refresh()), [changes, count]);
  if (!poll.data) return html`<${Failure} error=${poll.error} />`;
  const { policy, limits, flow, keys } = poll.data;
  const tools = html`
    <span class="hint">${policy ? "of" : "None: nothing is retried in"} group <${Name} text=${of.group} /></span>
    ${flow.paused
      ? html`<button class="primary" onClick=${() => act(resume(of))}>Resume…</button>`
      : html`<button onClick=${() => act(pause(of))}>Pause…</button>`}
    <button onClick=${() => act(editPolicy(of))}>${policy ? "Edit…" : "Set a policy…"}</button>
    ${policy && html`<button onClick=${() => act(removePolicy(of))}>Remove…</button>`}`;
  function lookUp(text) {
    setValue(text || undefined);
    poll.refresh();
  }
  const showMore = keys.length >= count && count < KEYS_MAX ? () => setCount(count * 10) : null;
  return html`
    <${Card} title="Policy" tools=${tools}>
      <${Failure} error=${poll.error} />
      ${flow.paused && html`
        <${Notice} tone="warn">This group is paused ${flow.paused_until_ms ? `for another ${duration(flow.paused_until_ms - nowMs)}` : "until it is resumed"}.<//>`}
      ${policy && html`<${PolicyFacts} of=${of} ...${poll.data} />`}
    <//>
    ${limits["key-field"] && html`<${Keys} of=${of} poll=${poll} deadLetter=${policy.dead_letter} nowMs=${nowMs} act=${act} open=${open} showMore=${showMore} lookUp=${lookUp} />`}`;
}

function PolicyFacts({ of, policy, limits, flow }) {
  const orOff = (value, show) => (value ? show(value) : "off");
  const target = (key) => html`<${NameLink} text=${key} href=${link("stream", { db: of.db, key, letters: 1 })} />`;
  const ratio = limits["priority-ratio"] || "10";
  const queued = (limits["priority-field"] && flow.queued_by_priority) || [];
  const alarming = (count, tone) => (count > 0 ? html`<${Badge} tone=${tone}>${number(count)}<//>` : "0");
  return html`
    <${Facts} facts=${[
      ["Ack wait", orOff(policy.ack_wait_ms, setting)],
      ["Back-off", policy.backoff_ms.map(setting).join(", ")],
      ["Jitter", orOff(limits.jitter, (percent) => `${percent}%`)],
      ["Max deliveries", orOff(policy.max_deliver, number)],
      ["Dead-letter stream", policy.dead_letter === null ? "off" : target(policy.dead_letter)],
      ["Max pending", orOff(policy.max_pending, number)],
      ["Consumer TTL", orOff(policy.consumer_ttl_ms, setting)],
      ["Rate", html`${limits.rate || "off"} ${flow.throttled && html`<${Badge} tone="plain">reached<//>`}`],
      ["Key field", orOff(limits["key-field"], (field) => html`<${Name} text=${field} />`)],
      ...(limits["key-field"] ? [
        ["Pending per key", limits["per-key"] || "1"],
        ["A dead letter", limits["on-dead"] ? "pauses its key" : "releases its key"],
        ["Rate per key", limits["key-rate"] || "off"],
      ] : []),
      ["Priority field", orOff(limits["priority-field"], (field) => html`<${Name} text=${field} />`)],
      ...(limits["priority-field"] ? [["Priority ratio", ratio === "0" ? "strict" : `${ratio} to 1`]] : []),
      ["Filter", orOff(limits.filter, (filter) => html`<${Name} text=${filter} />`)],
    ]} />
    <${Facts} facts=${[
      ["Waiting for a retry", number(policy.waiting)],
      ["Exhausted, still pending", alarming(policy.exhausted, "bad")],
      ["Redelivered in total", number(policy.redelivered)],
      ["Dead-lettered in total", number(policy.dead_lettered)],
      ["Dropped in total", alarming(policy.dropped, "warn")],
      ...(limits.filter ? [["Skipped by the filter", number(flow.filtered ?? 0)]] : []),
    ]} />
    ${queued.length > 0 && html`<${Facts} facts=${queued.map((count, at) => [`Queued at priority ${at + 1}`, number(count)])} />`}`;
}

export function Timers({ at, nowMs, changes, act }) {
  const [count, setCount] = useState(PAGE);
  async function load() {
    const list = await get("timers", { ...at, count });
    return { ...list, cost_us: cost(list.timers) };
  }
  const poll = useOptional("timers", load, ({ total }) => total > 0);
  useEffect(() => void ((changes || count > PAGE) && poll.refresh()), [changes, count]);
  const { timers, total } = poll.data ?? {};
  if (!total) return null;
  const columns = [
    { title: "Token", kind: "key", cell: ({ token }) => html`<${Name} text=${token} />` },
    { title: "Due", cell: ({ due_ms }) => (due_ms > nowMs ? `in ${duration(due_ms - nowMs)}` : "now") },
    { title: "Time", kind: "wide", cell: ({ due_ms }) => (due_ms < 1e13 ? new Date(due_ms).toLocaleString("sv-SE") : "") },
    { title: "Repeats", kind: "key", cell: ({ repeat }) => repeat ?? "no" },
    { title: "Fields", kind: "prose wide", cell: fields },
    { title: "Size", kind: "num wide", cell: (timer) => bytes(timer.bytes) },
    { title: "", kind: "num", cell: ({ token }) => html`<button onClick=${() => act(cancelTimer({ ...at, token }))}>Cancel…</button>` },
  ];
  return html`
    <${Card} title="Timers">
      <${Failure} error=${poll.error} />
      <${Table} columns=${columns} rows=${timers} rowKey=${({ token }) => token} empty="No timers." />
      <footer>
        <span class="hint">Earliest first. Each becomes an entry when it is due.</span>
        <span>${number(timers.length)} of ${number(total)}</span>
        <button onClick=${() => act(cancelTimer(at))}>Cancel by token…</button>
        <button disabled=${timers.length >= total || count >= TIMERS_MAX} onClick=${() => setCount(Math.min(count * 5, TIMERS_MAX))}>More</button>
      </footer>
    <//>`;
}

function Letters({ at, changes, act, open }) {
  // The first ID of each page after the first.
  const [pages, setPages] = useState([]);
  const [filter, setFilter] = useState({});
  // A selection outlives its rows: otherwise a refresh could turn "Purge 1" into "Purge all".
  const [ids, setIds] = useState([]);
  const request = { ...at, ...filter, min_id: pages.at(-1), count: PAGE };
  // A filter makes the server search, which is not repeated by itself.
  const isFiltered = Object.keys(filter).length > 0;
  const poll = usePoll(JSON.stringify(request), isFiltered ? 0 : REFRESH_MS, async () => {
    const page = await get("dead-letters", request);
    return { ...page, cost_us: cost(page.letters) };
  });
  useEffect(() => void (changes && poll.refresh()), [changes]);
  useEffect(() => setIds([]), [changes, pages]);
  const { letters, next } = poll.data ?? {};
  const toggle = (id) => setIds(ids.includes(id) ? ids.filter((other) => other !== id) : [...ids, id]);
  const columns = [
    { title: "", cell: ({ id }) => html`<input type="checkbox" aria-label="Select ${id}" checked=${ids.includes(id)} onChange=${() => toggle(id)} />` },
    { title: "ID", kind: "id", cell: ({ id }) => html`<${Id} id=${id} open=${open} />` },
    { title: "Source", kind: "key wide", cell: ({ stream }) => html`<${NameLink} text=${stream} href=${link("stream", { db: at.db, key: stream })} />` },
    { title: "Group", kind: "key", cell: ({ group }) => html`<${Name} text=${group} />` },
    { title: "Deliveries", kind: "num wide", cell: (letter) => number(letter.deliveries) },
    { title: "Reason", kind: "key", cell: ({ reason, error }) => html`<${Name} text=${error ? `${reason}: ${error}` : reason} />` },
    { title: "Fields", kind: "prose letter wide", cell: fields },
  ];
  function search(event) {
    event.preventDefault();
    setFilter(Object.fromEntries([...new FormData(event.currentTarget)].filter(([, value]) => value !== "")));
    setPages([]);
    poll.refresh();
  }
  const tools = html`
    <form class="tools" onSubmit=${search}>
      <input name="stream" aria-label="Source stream" placeholder="Source stream" />
      <input name="group" aria-label="Failed group" placeholder="Group" />
      <input name="ordering_key" aria-label="Key of the letter" placeholder="Ordering key" />
      <input name="error" aria-label="Error text" placeholder="Error contains" />
      <button>Filter</button>
    </form>`;
  const selection = ids.length > 0 ? { ...at, ids } : { ...at, ...filter };
  const scope = ids.length > 0 ? ids.length : "all";
  const isEmpty = letters?.length === 0 && ids.length === 0;
  return html`
    <${Card} title="Dead letters" tools=${tools}>
      ${!letters ? html`<${Loading} poll=${poll} />` : html`
        <${Failure} error=${poll.error} />
        <${Table} columns=${columns} rows=${letters} rowKey=${({ id }) => id} empty=${next ? "None so far. Choose Next to search on." : "No dead letters."} />
        <footer>
          <button disabled=${isEmpty} onClick=${() => act(replay(selection))}>Replay ${scope}…</button>
          <button disabled=${isEmpty} onClick=${() => act(purge(selection))}>Purge ${scope}…</button>
          <span class="hint">Oldest first.</span>
          <button disabled=${pages.length === 0} onClick=${() => setPages(pages.slice(0, -1))}>Previous</button>
          <button disabled=${!next} onClick=${() => setPages([...pages, next])}>Next</button>
        </footer>`}
    <//>`;
}

/** Shown for a stream that a policy links to, or whose first entry is a dead letter. */
export function DeadLetters({ at, isKnown, isEmpty, ...rest }) {
  const [found, setFound] = useState(false);
  usePoll(isKnown || isEmpty || found ? null : "probe", 0, async () => {
    setFound((await get("dead-letters", { ...at, examine: 1 })).letters.length > 0);
  });
  return (isKnown || found) && html`<${Letters} at=${at} ...${rest} />`;
}
