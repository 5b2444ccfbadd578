// A stream's timers, which are its delayed and recurring jobs.

import { get, readCost, usePoll } from "./api.js";
import { dateTime, due } from "./format.js";
import { contentsColumn } from "./jobs.js";
import { html, useState } from "./libraries.js";
import { PAGE } from "./paging.js";
import { Payload } from "./payload.js";
import { cancelTimer } from "./repairs.js";
import { REFRESH_MS } from "./streams.js";
import { Card, Dialog, Facts, Failure, Loading, Name, Table } from "./widgets.js";

async function list(request) {
  const reply = await get("timers", request);
  return { ...reply, cost_us: readCost(reply.timers.length, reply.timers.reduce((sum, timer) => sum + timer.bytes, 0)) };
}

export const useTimerCount = (at, changes) => usePoll("timers", REFRESH_MS, () => list({ ...at, count: 1 }), changes).data?.total;

/** A list starts at a time, so a page also has to `skip` the timers of that millisecond that earlier pages showed. */
function nextPage({ from_ms, skip }, rows) {
  const ms = rows.at(-1).due_ms;
  return { from_ms: ms, skip: (ms === from_ms ? skip : 0) + rows.filter((timer) => timer.due_ms === ms).length };
}

function TimerDialog({ request, timer, nowMs, onClose }) {
  const poll = usePoll("timer", 0, () => get("timers", { ...request, expand: timer.token }));
  return html`
    <${Dialog} title="Scheduled job" kind="job" onClose=${onClose}>
      <${Facts} facts=${[["Token", html`<${Name} text=${timer.token} />`], ["Runs", due(timer.due_ms, nowMs)], ["Time", dateTime(timer.due_ms)], ["Repeats", timer.repeat]]} />
      <${Failure} error=${poll.error} />
      <${Payload} entry=${poll.data?.timers.find(({ token }) => token === timer.token) ?? timer} />
      <footer><button onClick=${onClose}>Close</button></footer>
    <//>`;
}

export function Timers({ at, page: { nowMs, changes, act } }) {
  const [pages, setPages] = useState(/** @type {{ from_ms: number, skip: number }[]} */ ([]));
  /** @type {State<Reply>} */
  const [opened, open] = useState();
  const { from_ms = 0, skip = 0 } = pages.at(-1) ?? {};
  const request = { ...at, from_ms, skip, count: PAGE + 1 };
  const poll = usePoll(JSON.stringify(request), REFRESH_MS, () => list(request), changes);
  const { timers, more } = poll.data ?? {};
  const rows = timers?.slice(0, PAGE);
  const hasNext = more || timers?.length === request.count;
  const columns = [
    { title: "Token", kind: "id", cell: (timer) => html`<button class="link" onClick=${() => open(timer)}><${Name} text=${timer.token} /></button>` },
    contentsColumn(() => null),
    { title: "Runs", kind: "fact", cell: ({ due_ms }) => due(due_ms, nowMs) },
    { title: "Time", kind: "wide", cell: ({ due_ms }) => dateTime(due_ms) },
    { title: "Repeats", kind: "fact", cell: ({ repeat }) => repeat },
    { title: "", kind: "num buttons", cell: ({ token }) => html`<button onClick=${() => act(cancelTimer({ ...at, token }))}>Cancel…</button>` },
  ];
  return html`
    <${Card} title="Scheduled jobs" tools=${html`<button onClick=${() => act(cancelTimer(at))}>Cancel by token…</button>`}>
      ${!rows ? html`<${Loading} poll=${poll} />` : html`
        <${Failure} error=${poll.error} />
        <${Table} stacks columns=${columns} rows=${rows} rowKey=${({ token }) => token} empty=${pages.length > 0 ? "There are no more." : "No job is scheduled."} />`}
      <footer>
        <span class="hint">Earliest first. These timers belong to the whole stream. Keys and filters apply once a job is due.</span>
        ${(hasNext || pages.length > 0) && html`
          <button disabled=${pages.length === 0} onClick=${() => setPages(pages.slice(0, -1))}>Previous</button>
          <button disabled=${!hasNext} onClick=${() => setPages([...pages, nextPage(request, rows)])}>Next</button>`}
      </footer>
    <//>
    ${opened && html`<${TimerDialog} request=${request} timer=${opened} nowMs=${nowMs} onClose=${() => open(null)} />`}`;
}
