// The list of streams. The server searches, sorts and pages it.

import { get, usePoll } from "./api.js";
import { Chart, rates, record } from "./chart.js";
import { Findings } from "./findings.js";
import { bytes, duration, number, rate } from "./format.js";
import { html, useEffect, useRef, useState } from "./libraries.js";
import { Card, Failure, Loading, NameLink, Notice, Table, Tiles, link } from "./widgets.js";

export const REFRESH_MS = 2000;
const PAGE = 50;
/** The server lists no further; a search finds the rest. */
const LISTED_MAX = 10_000;
const TYPING_PAUSE_MS = 250;
const DATABASES = [...Array(16).keys()];

const streamId = (stream) => `${stream.db}/${stream.key}`;

/** Whether `key` is the default dead-letter stream of `source`. */
export const isDefaultDeadKey = (source, key) => key === `{${source}}:dead` || key === `${source}:dead`;

/**
 * A stream's dead letters, as a link to each stream that holds some. A stream without groups produces none.
 * The length of a stream with another name than the default is an upper bound, because other sources may share it.
 */
export const deadLetters = ({ db, key: source, group_count: groups, dead_letters: targets }) =>
  targets?.map(({ key, length }, at) => html`${at > 0 && " + "}${!isDefaultDeadKey(source, key) && "≤ "}<a class="dead" title="All letters in ${key}" href=${link("stream", { db, key, letters: 1 })}>${number(length)}</a>`) ?? (groups > 0 ? "0" : "–");

/** Links to the group with the largest backlog. */
const groups = ({ db, key, key_bytes, groups: [first], group_count: count }) => first && html`
  <${NameLink} text=${first.name} cut=${key_bytes || first.name_bytes} href=${link("group", { db, key, group: first.name })} />
  ${count > 1 && ` +${number(count - 1)}`}`;

/** Text without wildcards matches anywhere in a key. */
const pattern = (search) => (!search ? null : /[*?]/.test(search) ? search : `*${search.replace(/\\\\|[[\]\\]/g, (c) => `\\${c[0]}`)}*`);

async function load(request, previous) {
  const list = await get("streams", request);
  const seconds = (list.now_ms - previous?.now_ms) / 1000;
  const before = new Map(previous?.streams.map((stream) => [streamId(stream), stream.entries_added]));
  for (const stream of list.streams) {
    const added = (stream.entries_added - before.get(streamId(stream))) / seconds;
    stream.rate = Number.isFinite(added) && added >= 0 ? added : null;
  }
  // Partial totals would show as a drop followed by a spike.
  const totals = list.missing_shards.length === 0 ? list.totals : {};
  const series = request.match || request.db ? null : {};
  const samples = await record(JSON.stringify([request.match, request.db]), { ms: list.now_ms, ...totals }, series);
  return { ...list, first: request.offset + 1, samples };
}

function Search({ value, onChange }) {
  const [text, setText] = useState(value);
  /** @type {Ref<number | undefined>} */
  const timer = useRef();
  useEffect(() => setText(value), [value]);
  useEffect(() => () => clearTimeout(timer.current), []);
  function type({ target }) {
    setText(target.value);
    clearTimeout(timer.current);
    timer.current = setTimeout(() => onChange(target.value), TYPING_PAUSE_MS);
  }
  return html`<input type="search" aria-label="Search streams" placeholder="Search, or a pattern like orders:*" value=${text} onInput=${type} />`;
}

function columns(sort, go) {
  const sortable = (title, name, kind, cell) => ({
    title: html`<button class="sort" onClick=${() => go({ sort: name })}>${title}</button>`,
    sorted: sort !== name ? null : name === "name" ? "ascending" : "descending",
    kind,
    cell,
  });
  return [
    sortable("Stream", "name", "key", ({ db, key, key_bytes }) => html`<${NameLink} text=${key} cut=${key_bytes} href=${link("stream", { db, key })} />`),
    { title: "DB", kind: "num", cell: (stream) => stream.db },
    sortable("Backlog", "backlog", "num", (stream) => html`<b>${number(stream.backlog)}</b>`),
    sortable("Lag", "lag", "num wide", (stream) => number(stream.lag)),
    sortable("Pending", "pending", "num wide", (stream) => number(stream.pending)),
    sortable("Oldest pending", "oldest", "num wide", (stream) => duration(stream.oldest_pending_ms)),
    { title: "Dead letters", kind: "num", cell: deadLetters },
    { title: "Added/s", kind: "num wide", cell: (stream) => rate(stream.rate) },
    sortable("Length", "length", "num wide", (stream) => number(stream.length)),
    { title: "Groups", kind: "groups wide", cell: groups },
    { title: "Consumers", kind: "num wide", cell: (stream) => number(stream.consumers) },
    sortable("Size", "bytes", "num wide", (stream) => bytes(stream.memory_bytes + stream.disk_bytes)),
    { title: "On disk", kind: "num wide", cell: (stream) => bytes(stream.disk_bytes) },
  ];
}

export function StreamsPage({ params }) {
  const { search = "", sort = "backlog", db } = params;
  const offset = Number(params.offset) || 0;
  const request = { match: pattern(search), db, sort, offset, count: PAGE };
  const poll = usePoll(JSON.stringify(request), REFRESH_MS, (previous) => load(request, previous));
  const go = (change) => location.replace(link("streams", { search: search || null, sort, db, ...change }));
  // While the next page loads, the last one keeps the layout steady.
  const shown = useRef();
  const { streams, first, totals = {}, samples = [], missing_shards: missing = [] } = (shown.current = poll.data ?? shown.current) ?? {};
  const added = rates(samples, (sample) => sample.entries_added);
  const tools = html`
    <${Search} value=${search} onChange=${(text) => go({ search: text || null })} />
    <select aria-label="Database" value=${db ?? ""} onChange=${({ target }) => go({ db: target.value || null })}>
      <option value="">All databases</option>
      ${DATABASES.map((index) => html`<option value=${index}>Database ${index}</option>`)}
    </select>`;
  return html`
    ${missing.length > 0 && html`<${Notice} tone="warn">No reply from shard ${missing.join(", ")}: its streams are missing here.<//>`}
    <${Tiles} tiles=${[
      [search ? "Matching streams" : "Streams", number(totals.streams)],
      ["Entries", number(totals.length)],
      ["Added/s", rate(added.at(-1))],
      ["Lag", number(totals.lag)],
      ["Pending", number(totals.pending)],
      ["Memory", bytes(totals.memory_bytes)],
      ["On disk", bytes(totals.disk_bytes)],
    ]} />
    <${Findings} />
    <div class="columns">
      <${Chart} title="Entries per second" samples=${samples} series=${{ Added: added }} />
      <${Chart} title="Backlog" samples=${samples}
        series=${{ Lag: samples.map(({ lag }) => lag ?? null), Pending: samples.map(({ pending }) => pending ?? null) }} />
    </div>
    <${Card} title="Streams" tools=${tools}>
      ${!streams ? html`<${Loading} poll=${poll} />` : html`
        <${Failure} error=${poll.error} />
        <${Table} columns=${columns(sort, go)} rows=${streams} rowKey=${streamId}
          empty=${search || db ? "No stream that you may read matches." : "There are no streams that you may read. XADD creates one."} />
        <footer>
          <span class="hint">Backlog is lag (not delivered yet) plus pending (not acknowledged yet), over all groups.</span>
          ${streams.length > 0 && html`<span>${number(first)}–${number(first + streams.length - 1)} of ${number(totals.streams)}</span>`}
          <button disabled=${offset === 0} onClick=${() => go({ offset: Math.max(0, offset - PAGE) })}>Previous</button>
          <button disabled=${offset + PAGE >= Math.min(totals.streams, LISTED_MAX)} onClick=${() => go({ offset: offset + PAGE })}>Next</button>
        </footer>`}
    <//>`;
}
