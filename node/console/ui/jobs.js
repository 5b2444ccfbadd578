// The waiting, running, retrying or exhausted jobs of a group.

import { acknowledge, claim, runNow } from "./actions.js";
import { attemptAge, attempts, due, number } from "./format.js";
import { html, useState } from "./libraries.js";
import { usePages } from "./paging.js";
import { Excerpt } from "./payload.js";
import { giveBack, retryNow } from "./repairs.js";
import { LeftOut, TaskCounts, TaskSearch } from "./tasks.js";
import { Badge, Card, Failure, Id, Loading, Name, NameLink, Notice, Table } from "./widgets.js";

/** The bounds are those of `pending_older`. */
const AGES_MIN = [1, 5, 15, 60];
const TITLES = { waiting: "Waiting jobs", running: "Running jobs", retrying: "Retrying jobs", exhausted: "Jobs without attempts left" };

export const ESTIMATE = "States are estimates and errors are not shown, because the cluster is below format level 8 or this user lacks +xinfo|entry.";

/** The columns that jobs and dead letters share. */
export const contentsColumn = (errorOf) => ({
  title: "Contents",
  kind: "contents",
  cell: (job) => html`<${Excerpt} entry=${job} />${errorOf(job) && html`<bdi class="line error">${errorOf(job)}</bdi>`}`,
});

export const keyColumn = (href) => ({
  title: "Key",
  kind: "fact",
  cell: ({ ordering_key }) => ordering_key !== null && html`<${NameLink} text=${ordering_key} href=${href({ ordering_key })} />`,
});

function columns(of, state, { policy, limits, workers }, { nowMs, href, act }) {
  const attempt = { title: "Attempt", kind: "fact", cell: (job) => attempts(job.attempt, policy) };
  const age = (job) => html`
    ${attemptAge(job, nowMs)} ${job.idle_ms >= workers?.stuck_after_ms && html`<${Badge} tone="warn">stuck<//>`}`;
  const retry = (job) => (policy ? due(job.until_ms, nowMs) : "when claimed");
  const ids = ({ id, record_id: record }) => html`
    ${record !== null && html`<div><${NameLink} text=${record} href=${href({ record })} /></div>`}<${Id} id=${id} href=${href({ job: id })} />`;
  const run = (job) => job.until_ms > nowMs && html`<button onClick=${() => act(runNow({ ...of, entry: job.id }))}>Run now…</button>`;
  const ofState = {
    waiting: [],
    running: [attempt, { title: "Consumer", kind: "fact", cell: (job) => html`<${Name} text=${job.consumer} />` }, { title: "Running for", kind: "fact", cell: age }],
    retrying: [attempt, { title: "Retry", kind: "fact", cell: retry }, { title: "", kind: "num buttons", cell: run }],
    exhausted: [attempt],
  };
  return [
    { title: "Job", kind: "id", cell: ids },
    contentsColumn((job) => job.error_text?.split("\n")[0]),
    limits["key-field"] && keyColumn(href),
    limits["priority-field"] && { title: "Priority", kind: "fact", cell: (job) => job.priority },
    ...ofState[state],
  ];
}

function order(state, { policy, limits, flow }) {
  if (state === "retrying" && !policy) return "Without a policy, a released job waits until a consumer claims it, even if it has failed with FATAL.";
  if (state === "exhausted") return policy?.dead_letter ? "They count as running until their dead letters are written." : "They stay pending, because the policy has no dead-letter stream.";
  if (state !== "waiting") return "Oldest first.";
  if (flow.indexing) return `Oldest first. The backlog is still being indexed${limits.filter ? ", so the filter may yet skip some of these" : ""}.`;
  return limits["key-field"] || limits["priority-field"] ? "Oldest first. Keys and priorities decide which job runs next." : "Oldest first.";
}

export function Jobs({ of, state, group, page }) {
  const { act, changes, params: { ordering_key, task } } = page;
  const [minIdleMs, setMinIdleMs] = useState(0);
  // Only a policy counts the exhausted jobs. Without one, they are listed with the other released jobs.
  const exhausted = group.policy ? state === "exhausted" : undefined;
  const selected = state === "exhausted" || state === "retrying" ? { state: "retrying", exhausted } : { state };
  const request = { ...of, ...selected, ordering_key, min_idle_ms: minIdleMs };
  const { poll, rows, pager, empty, selection } = usePages("jobs", "jobs", { ...request, task }, changes, group.counts[state]);
  const isPending = state !== "waiting";
  const isFiltered = ordering_key !== undefined || task !== undefined;
  // The actions cannot select by ordering key or task, so they then take the jobs on the page.
  const ids = selection.ids.length > 0 ? selection.ids : isFiltered && rows?.map(({ id }) => id);
  const target = { ...of, ...selected, ...(ids ? { ids } : { min_idle_ms: minIdleMs }) };
  const scope = ids ? ids.length : "all";
  const ages = state === "running" && html`
    <select aria-label="Minimum time without a renewal" value=${minIdleMs} onChange=${({ target }) => setMinIdleMs(Number(target.value))}>
      <option value="0">All running jobs</option>
      ${AGES_MIN.map((minutes, at) => html`<option value=${60_000 * minutes}>Not renewed for ${minutes} min (${number(group.pending_older?.[at])})</option>`)}
    </select>`;
  return html`
    <${Card} title=${TITLES[state]} tools=${[ages, html`<${TaskSearch} page=${page} />`]}>
      <${TaskCounts} route="job-tasks" request=${request} cursor="min_id" page=${page} />
      ${!rows ? html`<${Loading} poll=${poll} />` : html`
        <${Failure} error=${poll.error} />
        ${!poll.data.exact && html`<${Notice} tone="plain">${ESTIMATE}<//>`}
        <${LeftOut} reply=${poll.data} />
        <${Table} stacks columns=${[isPending && selection.column, ...columns(of, state, group, page)]} rows=${rows} rowKey=${({ id }) => id}
          empty=${empty ?? `No ${isFiltered || minIdleMs ? "matching " : ""}job is ${state}.`} />`}
      <footer>
        ${isPending && rows?.length > 0 && html`
          ${state === "running"
            ? html`<button onClick=${() => act(giveBack(target))}>Give back ${scope}…</button>`
            : html`<button onClick=${() => act(retryNow(target))}>Retry ${scope} now…</button>`}
          <button onClick=${() => act(claim(target, group.workers?.consumers))}>Claim ${scope}…</button>
          <button onClick=${() => act(acknowledge(target))}>Acknowledge ${scope}…</button>`}
        <span class="hint">${order(state, group)}</span>
        ${pager}
      </footer>
    <//>`;
}
