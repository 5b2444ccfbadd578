// Dead letters, grouped by error, ordering key and task, of one group or of a whole dead-letter stream.

import { purge, replay } from "./actions.js";
import { get, readCost, usePoll } from "./api.js";
import { attempts, deathReason, idTime, number, unescapeBackslashes } from "./format.js";
import { contentsColumn, keyColumn } from "./jobs.js";
import { html, useState } from "./libraries.js";
import { usePages } from "./paging.js";
import { REFRESH_MS } from "./streams.js";
import { Card, Chip, Failure, Id, Loading, NameLink, Notice, SearchForm, Table, link } from "./widgets.js";

const BUCKETS = 4;
const BUCKETS_MAX = 100;
/** The filters in a page's URL, each with its label and its name in the API. */
const FILTERS = {
  ordering_key: ["Key", "ordering_key"],
  task: ["Task", "task"],
  error_line: ["Error", "error_line"],
  error_pattern: ["Error like", "error_pattern"],
  error: ["Error contains", "error"],
  source: ["Source", "stream"],
  source_group: ["Group", "group"],
  from: ["From", "min_id"],
};

const errorLabel = (line) => deathReason(line) ?? (unescapeBackslashes(line) || "(no text)");

/** Polls the counts of the letters that `request` selects, unless it is null. */
export const useSummary = (request, changes) =>
  usePoll(request && JSON.stringify(request), REFRESH_MS, async () => {
    const summary = await get("dead-letter-summary", { ...request, count: BUCKETS_MAX });
    return { ...summary, cost_us: readCost(summary.examined, summary.examined_bytes) };
  }, changes);

export const letterCount = (summary) => `${number(summary?.total)}${summary?.next ? "+" : ""}`;

function Buckets({ title, filter, label, buckets, total, request, page }) {
  const [showsAll, setShowsAll] = useState(false);
  const rows = showsAll ? buckets : buckets.slice(0, BUCKETS);
  const tools = total > BUCKETS && html`
    <span class="hint">${rows.length} of ${number(total)}</span>
    <button onClick=${() => setShowsAll(!showsAll)}>${showsAll ? "Show fewer" : "Show more"}</button>`;
  return rows.length > 0 && html`
    <${Card} title=${title} tools=${tools}>
      <ul class="buckets">
        ${rows.map(({ value, line, count, min_id, max_id }) => html`
          <li key=${value}>
            <b>${number(count)}</b>
            <a class="value" href=${page.href({ [filter]: value })}><bdi>${label(line ?? value)}</bdi></a>
            <button onClick=${() => page.act(replay({ ...request, [filter]: value, min_id, max_id }))}>Replay…</button>
          </li>`)}
      </ul>
    <//>`;
}

function List({ scope, request, page }) {
  const { poll, rows, pager, empty, selection: { ids, column } } = usePages("dead-letters", "letters", request, page.changes);
  const isShared = scope.group === undefined;
  const origin = ({ stream: key, group }) => html`<${NameLink} text="${key} / ${group}" href=${link("group", { db: scope.db, key, group, tab: "dead" })} />`;
  const columns = [
    column,
    { title: "Job", kind: "id", cell: (letter) => html`<${Id} id=${letter.source_id} href=${page.href({ letter: letter.id })} />` },
    contentsColumn((letter) => errorLabel(letter.error_line)),
    isShared && { title: "Group", kind: "fact", cell: origin },
    rows?.some((letter) => letter.ordering_key !== null) && keyColumn(page.href),
    { title: "Attempts", kind: "fact", cell: (letter) => attempts(letter.deliveries) },
    { title: "Failed", kind: "wide", cell: (letter) => idTime(letter.id) },
  ];
  const search = (name, label) => html`<${SearchForm} label=${label} value=${page.params[name]} onSearch=${(text) => page.go({ [name]: text })} />`;
  const tools = [isShared && [search("source", "Source stream"), search("source_group", "Group")], search("task", "Exact task"), search("ordering_key", "Exact key"), search("error", "Error contains")];
  const isFiltered = request !== scope;
  const [target, amount] = ids.length > 0 ? [{ ...scope, ids }, ids.length] : [request, isFiltered ? "all matching" : "all"];
  return html`
    <${Card} title="Dead letters" tools=${tools}>
      ${!rows ? html`<${Loading} poll=${poll} />` : html`
        <${Failure} error=${poll.error} />
        <${Table} stacks columns=${columns} rows=${rows} rowKey=${({ id }) => id} empty=${empty ?? (isFiltered ? "No dead letter matches." : "No dead letters.")} />`}
      <footer>
        ${rows?.length > 0 && html`
          <button onClick=${() => page.act(replay(target))}>Replay ${amount}…</button>
          <button onClick=${() => page.act(purge(target))}>Purge ${amount}…</button>`}
        <span class="hint">Oldest first.</span>
        ${pager}
      </footer>
    <//>`;
}

/** `scope` selects the letters of the page, and `summary` is the poll of their counts. */
export function Letters({ scope, summary, page }) {
  const filters = Object.entries(FILTERS).filter(([name]) => name in page.params);
  const request = filters.length > 0 ? { ...Object.fromEntries(filters.map(([name, [, parameter]]) => [parameter, page.params[name]])), ...scope } : scope;
  const filtered = useSummary(filters.length > 0 ? request : null, page.changes);
  const counts = (filters.length > 0 ? filtered : summary).data;
  return html`
    ${filters.length > 0 && html`
      <div class="tools">${filters.map(([name, [label]]) => html`<${Chip} label=${label} text=${page.params[name]} href=${page.href({ [name]: null })} />`)}</div>`}
    ${counts?.next && html`
      <${Notice} tone="plain">
        These counts cover only ${number(counts.examined)} entries of the dead-letter stream. <a href=${page.href({ from: counts.next })}>Count the next ones</a>
      <//>`}
    ${counts?.total > 0 && html`
      <div class="columns">
        <${Buckets} title="By error" filter="error_pattern" label=${errorLabel} buckets=${counts.patterns} total=${counts.pattern_count} request=${request} page=${page} />
        <${Buckets} title="By task" filter="task" label=${(task) => task || "(empty)"} buckets=${counts.tasks} total=${counts.task_count} request=${request} page=${page} />
        <${Buckets} title="By key" filter="ordering_key" label=${(key) => key || "(empty)"} buckets=${counts.keys} total=${counts.key_count} request=${request} page=${page} />
      </div>`}
    <${List} scope=${scope} request=${request} page=${page} />`;
}
