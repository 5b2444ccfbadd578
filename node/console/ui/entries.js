// The entry browser with its live tail, and the dialog for one entry.

import { get, readCost, usePoll } from "./api.js";
import { bytes, idTime, nextId, plural, previousId } from "./format.js";
import { html, useState } from "./libraries.js";
import { Fields, Payload } from "./payload.js";
import { Badge, Card, Dialog, Failure, Id, Loading, NameLink, Table, link } from "./widgets.js";

const PAGE = 25;
const TAIL_MS = 1000;
const TAIL_ROWS = 100;
/** The most groups that an entry links to. */
const GROUPS_MAX = 10;

const fields = (entry) => html`<${Fields} entry=${entry} />${entry.gap && html`<${Badge} tone="warn">entries before this one were skipped<//>`}`;

/** Puts new entries on top. A stream that is faster than one page per poll is sampled, and the gaps are marked. */
async function loadTail(at, previous) {
  const known = previous?.entries ?? [];
  const { entries, next } = await get("entries", { ...at, min: known[0] && nextId(known[0].id), count: PAGE });
  if (next && known.length > 0) entries.at(-1).gap = true;
  const cost_us = readCost(entries.length, entries.reduce((sum, entry) => sum + entry.bytes, 0));
  return { entries: [...entries, ...known].slice(0, TAIL_ROWS), cost_us };
}

/** An ID, or a time that is local unless it names a zone. A timestamp includes all its entries. Null for anything else. */
function parseBound(text, isUpper) {
  if (/^\d+-\d+$/.test(text)) return text;
  const today = new Date().toLocaleDateString("sv-SE");
  const time = /^\d\d:/.test(text) ? `${today}T${text}` : /^[\d-]{10}$/.test(text) ? `${text}T00:00` : text.replace(/\s+/, "T");
  const ms = /^\d+$/.test(text) ? text : /^\d{4}-/.test(time) ? Date.parse(time) : NaN;
  return Number.isNaN(ms) ? null : `${ms}-${isUpper ? 2n ** 64n - 1n : 0}`;
}

/** The ID in an input field, or undefined if it is empty. Marks the field if it is invalid. */
export function bound(input, isUpper) {
  const id = input.value.trim() ? parseBound(input.value.trim(), isUpper) : undefined;
  input.setCustomValidity(id === null ? "Enter an entry ID, or a time such as 14:30 or 2030-01-31 14:30." : "");
  return id;
}

export const entryColumns = (open) => [
  { title: "ID", kind: "id", cell: ({ id }) => html`<${Id} id=${id} open=${open} />` },
  { title: "Fields", kind: "prose", cell: fields },
  { title: "Size", kind: "num wide", cell: (entry) => bytes(entry.bytes) },
];

/** The page that ends at `max`, or starts at `min`. Before the first entry, that is the oldest page. */
async function loadPage(at, /** @type {{ min?: string, max?: string }} */ { min, max }) {
  const page = min ? null : await get("entries", { ...at, max, count: PAGE });
  if (page && (page.entries.length > 0 || !max)) return { entries: page.entries, older: page.next, newer: Boolean(max) };
  const { entries, next } = await get("entries", { ...at, min, count: PAGE, oldest_first: true });
  if (!next) return loadPage(at, {});
  return { entries: entries.toReversed(), older: min && previousId(entries[0].id), newer: true };
}

export function Entries({ at, changes, open }) {
  const [live, setLive] = useState(false);
  const [bounds, setBounds] = useState({});
  const poll = usePoll(JSON.stringify([live, bounds, changes]), live ? TAIL_MS : 0, (previous) =>
    live ? loadTail(at, previous) : loadPage(at, bounds));
  function show(follow, page) {
    setLive(follow);
    setBounds(page);
    poll.refresh();
  }
  function jump(event) {
    event.preventDefault();
    const input = event.target.elements.max;
    const max = bound(input, true);
    if (input.reportValidity()) show(false, { max });
  }
  const tools = html`
    <form noValidate onSubmit=${jump}><input name="max" type="search" aria-label="Go to an ID or time" placeholder="Go to ID or YYYY-MM-DD hh:mm" /></form>
    <label><input type="checkbox" checked=${live} onChange=${() => show(!live, {})} /> Live tail</label>`;
  const { entries, older, newer } = poll.data ?? {};
  return html`
    <${Card} title="Entries" tools=${tools}>
      ${!entries ? html`<${Loading} poll=${poll} />` : html`
        <${Failure} error=${poll.error} />
        <${Table} columns=${entryColumns(open)} rows=${entries} rowKey=${({ id }) => id} empty="No entries." />`}
      <footer>
        <span class="hint">Newest first. Reading here does not affect any group.</span>
        <button disabled=${live} onClick=${() => show(false, {})}>Newest</button>
        <button disabled=${!newer} onClick=${() => setBounds({ min: nextId(entries[0].id) })}>Newer</button>
        <button disabled=${!older} onClick=${() => setBounds({ max: older })}>Older</button>
      </footer>
    <//>`;
}

export function EntryDialog({ at, id, groups, onClose }) {
  const poll = usePoll(id, 0, () => get("entries", { ...at, id }));
  const entry = poll.data?.entries[0];
  const jobs = groups.slice(0, GROUPS_MAX).map(({ name, name_bytes }) => html`
    <${NameLink} text=${name} cut=${name_bytes} href=${link("group", { ...at, group: name, job: id })} />`);
  return html`
    <${Dialog} title="Entry ${id}" kind="job" onClose=${onClose}>
      ${!poll.data ? html`<${Loading} poll=${poll} />` : !entry ? html`<p>This entry was deleted or trimmed from the stream. If it was replayed, its group holds a copy until it is finished.</p>` : html`
        <p class="hint">
          ${idTime(id) && `${idTime(id)}, `}${plural(entry.field_count, "field")}, ${bytes(entry.bytes)}
        </p>
        ${jobs.length > 0 && html`<p class="tools">See its state in group ${jobs}</p>`}
        <${Payload} entry=${entry} source=${{ ...at, id }} />`}
      <footer><button onClick=${onClose}>Close</button></footer>
    <//>`;
}
