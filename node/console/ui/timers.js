// A stream's timers, which are its delayed and recurring jobs.

import { runNow } from "./actions.js";
import { get, readCost, usePoll } from "./api.js";
import { dateTime, due } from "./format.js";
import { contentsColumn } from "./jobs.js";
import { html, useState } from "./libraries.js";
import { usePages } from "./paging.js";
import { Payload } from "./payload.js";
import { cancelTimer } from "./repairs.js";
import { REFRESH_MS } from "./streams.js";
import { LeftOut, TaskCounts, TaskSearch } from "./tasks.js";
import { Card, Dialog, Facts, Failure, Loading, Name, Table } from "./widgets.js";

async function list(request) {
  const reply = await get("timers", request);
  return { ...reply, cost_us: readCost(reply.timers.length, reply.timers.reduce((sum, timer) => sum + timer.bytes, 0)) };
}

export const useTimerCount = (at, changes) => usePoll("timers", REFRESH_MS, () => list({ ...at, count: 1 }), changes).data?.total;

function TimerDialog({ at, timer, nowMs, onClose }) {
  const poll = usePoll("timer", 0, () => get("timers", { ...at, from: timer.cursor, count: 1, expand: timer.token }));
  return html`
    <${Dialog} title="Scheduled job" kind="job" onClose=${onClose}>
      <${Facts} facts=${[["Token", html`<${Name} text=${timer.token} />`], ["Runs", due(timer.due_ms, nowMs)], ["Time", dateTime(timer.due_ms)], ["Repeats", timer.repeat]]} />
      <${Failure} error=${poll.error} />
      <${Payload} entry=${poll.data?.timers.find(({ token }) => token === timer.token) ?? timer} />
      <footer><button onClick=${onClose}>Close</button></footer>
    <//>`;
}

export function Timers({ at, page }) {
  const { nowMs, changes, act, params: { task } } = page;
  /** @type {State<Reply>} */
  const [opened, open] = useState();
  const { poll, rows, pager, empty } = usePages("timers", "timers", { ...at, task }, changes, undefined, "from");
  const buttons = ({ token, due_ms, repeat }) => html`
    ${!repeat && html`<button onClick=${() => act(runNow({ ...at, token, due_ms }))}>Run now…</button>`}
    <button onClick=${() => act(cancelTimer({ ...at, token }))}>Cancel…</button>`;
  const tools = html`<${TaskSearch} page=${page} /><button onClick=${() => act(cancelTimer(at))}>Cancel by token…</button>`;
  const columns = [
    { title: "Token", kind: "id", cell: (timer) => html`<button class="link" onClick=${() => open(timer)}><${Name} text=${timer.token} /></button>` },
    contentsColumn(() => null),
    { title: "Runs", kind: "fact", cell: ({ due_ms }) => due(due_ms, nowMs) },
    { title: "Time", kind: "wide", cell: ({ due_ms }) => dateTime(due_ms) },
    { title: "Repeats", kind: "fact", cell: ({ repeat }) => repeat },
    { title: "", kind: "num buttons", cell: buttons },
  ];
  return html`
    <${Card} title="Scheduled jobs" tools=${tools}>
      <${TaskCounts} route="timer-tasks" request=${at} cursor="from" page=${page} />
      ${!rows ? html`<${Loading} poll=${poll} />` : html`
        <${Failure} error=${poll.error} />
        <${LeftOut} reply=${poll.data} />
        <${Table} stacks columns=${columns} rows=${rows} rowKey=${({ token }) => token} empty=${empty ?? `No ${task === undefined ? "" : "matching "}job is scheduled.`} />`}
      <footer>
        <span class="hint">Earliest first. These timers belong to the whole stream. Keys and filters apply once a job is due.</span>
        ${pager}
      </footer>
    <//>
    ${opened && html`<${TimerDialog} at=${at} timer=${opened} nowMs=${nowMs} onClose=${() => open(null)} />`}`;
}
