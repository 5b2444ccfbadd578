// The lists that belong to a whole stream: its scheduled jobs, and its finished ones.

import { cancelJob, runNow } from "./actions.js";
import { get, usePoll } from "./api.js";
import { dateTime, due, runTime } from "./format.js";
import { html } from "./libraries.js";
import { usePages } from "./paging.js";
import { Excerpt } from "./payload.js";
import { inputsDone } from "./record.js";
import { REFRESH_MS } from "./streams.js";
import { LeftOut, TaskChip, TaskCounts, TaskSearch } from "./tasks.js";
import { Timers, useTimerCount } from "./timers.js";
import { Card, Failure, Loading, Name, NameLink, StateBadge, Table } from "./widgets.js";

const LISTS = {
  scheduled: ["Delayed jobs", "Earliest first."],
  blocked: ["Jobs that wait for other jobs", "Oldest first."],
  ended: ["Finished jobs", "Newest first. Only submitted jobs leave a record."],
};

/** `records` is null if the cluster or the user's permissions do not offer them. */
export function useStreamCounts(at, changes) {
  const timers = useTimerCount(at, changes);
  const records = usePoll("records", REFRESH_MS, () => get("record-counts", at), changes).data?.counts;
  const held = records ? records.scheduled + records.blocked : 0;
  return { timers, records, held, scheduled: held > 0 ? held + (timers ?? 0) : timers };
}

function outcome({ notes, error, shrunk }) {
  const [name, result] = ["name", "result"].map((wanted) => notes.fields.find((note) => note.name === wanted)?.value);
  return html`
    ${shrunk ? html`<div class="line hint">No longer kept</div>` : html`<div class="line value"><b><bdi>${name}</bdi></b> <bdi>${result}</bdi></div>`}
    ${error && html`<bdi class="line error">${error.split("\n")[0]}</bdi>`}`;
}

function columns(state, at, { nowMs, href, act }) {
  const job = { title: "Job", kind: "id", cell: ({ id }) => html`<${NameLink} text=${id} href=${href({ record: id })} />` };
  const group = { title: "Group", kind: "wide", cell: (record) => html`<${Name} text=${record.group} />` };
  if (state === "ended") {
    return [
      job,
      { title: "Result", kind: "contents", cell: outcome },
      group,
      { title: "State", kind: "fact", cell: (record) => html`<${StateBadge} state=${record.state} />` },
      { title: "Ran for", kind: "fact", cell: runTime },
      { title: "Ended", kind: "fact", cell: ({ ended_ms: ms }) => ms && dateTime(ms) },
    ];
  }
  const buttons = ({ id }) => html`
    ${state === "scheduled" && html`<button onClick=${() => act(runNow({ ...at, id }))}>Run now…</button>`}
    <button onClick=${() => act(cancelJob({ ...at, id }))}>Cancel…</button>`;
  return [
    job,
    { title: "Contents", kind: "contents", cell: ({ contents }) => contents && html`<${Excerpt} entry=${contents} />` },
    group,
    state === "scheduled"
      ? { title: "Runs", kind: "fact", cell: ({ due_ms }) => due(due_ms, nowMs) }
      : { title: "Waits for", kind: "fact", cell: (record) => (record.inputs > 0 ? `inputs, ${inputsDone(record)}` : "an earlier job of its name") },
    { title: "", kind: "num buttons", cell: buttons },
  ];
}

function Records({ at, state, page }) {
  const { task } = page.params;
  const { poll, rows, pager, empty } = usePages("records", "records", { ...at, state, task }, page.changes, undefined, "from");
  const [title, order] = LISTS[state];
  return html`
    <${Card} title=${title} tools=${html`<${TaskSearch} page=${page} />`}>
      <${TaskCounts} route="record-tasks" request=${{ ...at, state }} cursor="from" page=${page} />
      ${!rows ? html`<${Loading} poll=${poll} />` : html`
        <${Failure} error=${poll.error} />
        <${LeftOut} reply=${poll.data} />
        <${Table} stacks columns=${columns(state, at, page)} rows=${rows} rowKey=${({ id }) => id} empty=${empty ?? (task === undefined ? "There are none." : "No job matches.")} />`}
      <footer><span class="hint">${order} The list covers all groups of the stream.</span>${pager}</footer>
    <//>`;
}

export const Finished = ({ at, page }) => html`
  <div class="tools filters"><${TaskChip} page=${page} /></div>
  <${Records} at=${at} state="ended" page=${page} />`;

export const Scheduled = ({ at, counts: { timers, records, held }, page }) => html`
  <div class="tools filters"><${TaskChip} page=${page} /></div>
  ${["scheduled", "blocked"].map((state) => records?.[state] > 0 && html`<${Records} key=${state} at=${at} state=${state} page=${page} />`)}
  ${(timers > 0 || held === 0) && html`<${Timers} at=${at} page=${page} />`}`;
