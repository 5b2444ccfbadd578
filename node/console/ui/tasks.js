// The counts by task of a list of jobs, and its filter.

import { get, readCost, usePoll } from "./api.js";
import { clock, number, plural } from "./format.js";
import { html, useEffect, useState } from "./libraries.js";
import { REFRESH_MS } from "./streams.js";
import { Badge, Chip, Failure, Name, Notice, SearchForm } from "./widgets.js";

const SHOWN = 8;
const SHOWN_MAX = 200;
/** Counting a job takes up to this many reads. */
const READS_PER_JOB = 3;
const GAP = "10,000 or more timers are due in the same millisecond. Only the first 10,000 of those were searched.";
const UNKNOWN = "The entry has left the stream, the record has shrunk, or the name is longer than 1,024 bytes.";

export const TaskSearch = ({ page }) => html`<${SearchForm} label="Exact task" value=${page.params.task} onSearch=${(task) => page.go({ task })} />`;

export const TaskChip = ({ page }) => page.params.task !== undefined && html`<${Chip} label="Task" text=${page.params.task} href=${page.href({ task: null })} />`;

/** Says which jobs the filter could not judge on a page of a list. */
export const LeftOut = ({ reply }) => html`
  ${reply.unknown > 0 && html`<${Notice} tone="plain">The filter left out ${plural(reply.unknown, "job")} whose task is unknown. ${UNKNOWN}<//>`}
  ${reply.has_gap && html`<${Notice} tone="plain">${GAP}<//>`}`;

function add(sum, part) {
  const counts = new Map(sum.tasks.map(({ value, count }) => [value, count]));
  for (const { value, count } of part.tasks) counts.set(value, (counts.get(value) ?? 0) + count);
  return {
    ...sum,
    tasks: Array.from(counts, ([value, count]) => ({ value, count })).sort((a, b) => b.count - a.count),
    total: sum.total + part.total,
    unnamed: sum.unnamed + part.unnamed,
    unknown: sum.unknown + part.unknown,
    has_gap: sum.has_gap || part.has_gap,
    next: part.next,
  };
}

/** Polls the counts of a list's first part. `countOn` stops polling, and adds the other parts one by one. */
function useCounts(route, request, cursor, changes) {
  const name = JSON.stringify([request, changes]);
  /** @type {State<{ name?: string, sum?: Reply, isCounting?: boolean, pauseMs?: number, error?: Error }>} */
  const [state, setState] = useState({});
  const { sum, isCounting, pauseMs, error } = state.name === name ? state : /** @type {typeof state} */ ({});
  const first = usePoll(sum ? null : JSON.stringify(request), REFRESH_MS, async () => {
    const part = await get(route, request);
    return { ...part, ms: Date.now(), cost_us: readCost(READS_PER_JOB * part.examined, part.examined_bytes) };
  }, changes);
  useEffect(() => {
    if (!isCounting) return;
    let stopped = false;
    const timer = setTimeout(async () => {
      const started = performance.now();
      const result = await get(route, { ...request, [cursor]: sum.next }).then(
        // The pause leaves the node idle for half of the time.
        (part) => ({ sum: add(sum, part), isCounting: part.next !== null, pauseMs: performance.now() - started }),
        (error) => ({ sum, error }),
      );
      if (!stopped) setState({ name, ...result });
    }, pauseMs);
    return () => {
      stopped = true;
      clearTimeout(timer);
    };
  }, [sum, isCounting]);
  const counts = sum ?? first.data;
  return {
    counts,
    error: error ?? first.error,
    isCounting,
    isPolling: !sum,
    countOn: () => setState({ name, sum: counts, isCounting: true }),
    stop: () => setState({ name, sum }),
    restart: () => setState({}),
  };
}

/** `route` counts the list that `request` selects, and takes the `next` of its reply as the parameter `cursor`. */
export function TaskCounts({ route, request, cursor, page }) {
  const [showsAll, setShowsAll] = useState(false);
  const { counts, error, isCounting, isPolling, countOn, stop, restart } = useCounts(route, request, cursor, page.changes);
  // A stream whose entries have no names is no queue of tasks.
  if (!counts || (counts.tasks.length === 0 && counts.unknown === 0 && isPolling && !counts.next)) return html`<${Failure} error=${error} />`;
  const { tasks, total, unnamed, unknown, next, has_gap: hasGap, ms } = counts;
  const isPartial = next !== null || hasGap;
  const badge = (count) => html`<${Badge} tone="plain">${number(count)}${isPartial && "+"}<//>`;
  const isChosen = (task) => task.value === page.params.task;
  const shown = tasks.filter((task, rank) => rank < (showsAll ? SHOWN_MAX : SHOWN) || isChosen(task));
  return html`
    <div class="tasks" role="group" aria-label="By task">
      ${shown.map((task) => html`
        <a key=${task.value} href=${page.href({ task: isChosen(task) ? null : task.value })} aria-current=${isChosen(task) ? "true" : null}>
          <${Name} text=${task.value} /> ${badge(task.count)}
        </a>`)}
      ${unnamed > 0 && html`<span><i>No task</i> ${badge(unnamed)}</span>`}
      ${unknown > 0 && html`<span title=${UNKNOWN}><i>Unknown</i> ${badge(unknown)}</span>`}
      ${tasks.length > shown.length && html`<span class="hint">and ${plural(tasks.length - shown.length, "rarer task")}</span>`}
      ${tasks.length > SHOWN && html`<button onClick=${() => setShowsAll(!showsAll)}>${showsAll ? "Show fewer" : "Show more"}</button>`}
      <span class="hint scope">Counted ${next ? "only the first " : hasGap ? "only " : ""}${plural(total, "job")} at ${clock(ms)}. ${hasGap && GAP}</span>
      ${next && html`<button onClick=${isCounting ? stop : countOn}>${isCounting ? "Stop counting" : "Count the rest"}</button>`}
      ${!isPolling && !isCounting && html`<button onClick=${restart}>Count again</button>`}
    </div>
    <${Failure} error=${error} />`;
}
