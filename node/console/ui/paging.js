// Lists that the server searches part by part, and the selection of their rows.

import { get, readCost, usePoll } from "./api.js";
import { number } from "./format.js";
import { html, useEffect, useState } from "./libraries.js";
import { REFRESH_MS } from "./streams.js";

export const PAGE = 15;

/**
 * Pages through `route`, whose reply has its rows in `field` and the `min_id` of the `next` page. The list starts over
 * when `request` changes. `total`, if known, saves searching for rows that do not exist. `cursor` is for a route
 * that has another name for `min_id`.
 */
export function usePages(route, field, request, changes, total, cursor = "min_id") {
  const name = JSON.stringify(request);
  /** @type {State<{ name?: string, starts?: string[], seeks?: boolean }>} */
  const [position, setPosition] = useState({});
  // `starts` has the first ID of each page after the first. While `seeks` is set, parts without a match are skipped.
  const { starts = [], seeks = false } = position.name === name ? position : {};
  const move = (starts, seeks) => setPosition({ name, starts, seeks });
  const key = name + starts.at(-1);
  const poll = usePoll(key, REFRESH_MS, async () => {
    const page = await get(route, { ...request, [cursor]: starts.at(-1) ?? request[cursor], count: PAGE });
    return { ...page, cost_us: readCost(page.examined, page.examined_bytes) };
  }, changes);
  const rows = poll.data?.[field];
  const next = starts.length === 0 && rows?.length >= total ? null : poll.data?.next;
  useEffect(() => {
    if (!seeks || !(rows || poll.error)) return;
    // A part with jobs that the filter could not judge is shown, so that its notice is.
    if (rows?.length === 0 && next && !poll.data.unknown && !poll.data.has_gap) move(starts.with(-1, next), true);
    else move(starts, false);
  }, [poll.data, poll.error]);
  const isPartial = Boolean(next) && rows.length < PAGE;
  const pager = (next || starts.length > 0) && html`
    <div class="tools">
      ${isPartial && !seeks && html`<span role="status">Searched only ${cursor === "min_id" ? `up to ${next}` : `${number(poll.data.examined)} jobs for this page`}.</span>`}
      <button disabled=${starts.length === 0} onClick=${() => move(starts.slice(0, -1), false)}>Previous</button>
      <button disabled=${!next && !seeks} onClick=${() => move(seeks ? starts : [...starts, next], !seeks)}>
        ${seeks ? "Stop" : isPartial ? "Search on" : "Next"}
      </button>
    </div>`;
  const empty = isPartial ? "None so far." : starts.length > 0 ? "There are no more." : null;
  return { poll, rows, pager, empty, selection: useSelection(`${key}/${changes}`) };
}

/** A selection outlives its rows until `key` changes: otherwise a refresh could turn "Purge 1" into "Purge all". */
function useSelection(key) {
  const [state, setState] = useState(/** @type {{ key?: string, ids: string[] }} */ ({ ids: [] }));
  const ids = state.key === key ? state.ids : [];
  const toggle = (id) => setState({ key, ids: ids.includes(id) ? ids.filter((other) => other !== id) : [...ids, id] });
  const cell = ({ id, source_id: job = id }) => html`<input type="checkbox" aria-label="Select ${job}" checked=${ids.includes(id)} onChange=${() => toggle(id)} />`;
  return { ids, column: { title: "", kind: "select", cell } };
}
