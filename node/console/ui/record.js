// A submitted job, found by its id: its state, times, progress and result.

import { cancelJob, runNow } from "./actions.js";
import { get, readCost, usePoll } from "./api.js";
import { dateTime, due, duration, number, runTime, sentence } from "./format.js";
import { Frame, LastError, closing } from "./job.js";
import { html, useEffect } from "./libraries.js";
import { Payload } from "./payload.js";
import { REFRESH_MS } from "./streams.js";
import { Facts, Failure, Loading, Name, NameLink, Notice, SearchForm, StateBadge, link } from "./widgets.js";

const ENTRY_ID = /^\d+(-\d+)?$/;
/** The states in which the view of the job's entry has something to add, with the text of the link to it. */
const ENTRY_LINKS = { running: "Show its worker", retrying: "Show its retry", exhausted: "Show its retry", dead: "Show its dead letter" };

export const FindJob = ({ page }) => html`<${SearchForm} label="Find a job by ID" onSearch=${(id) => page.go({ record: id?.trim() })} />`;

export const inputsDone = ({ inputs, remaining }) => `${number(inputs - remaining)} of ${number(inputs)} ended`;

const time = (ms) => ms !== null && dateTime(ms);

function Record({ at, id, record, meaning, awaited, may_cancel: mayCancel, may_run_now: mayRunNow, page }) {
  const { state, group, entry, notes, contents } = record;
  return html`
    ${record.id !== id && html`<${Notice} tone="plain">This id stands for job <${Name} text=${record.id} />.<//>`}
    <${Facts} facts=${[
      ["State", html`<${StateBadge} state=${state} />`],
      ["Group", html`<${NameLink} text=${group} href=${link("group", { ...at, group })} />`],
      ["Attempt", record.attempt],
      ["Running for", (state === "running" || state === "cancelling") && duration(page.nowMs - record.started_ms)],
      ["Ran for", runTime(record)],
      ["Runs", state === "scheduled" && due(record.due_ms, page.nowMs)],
      ["Inputs", record.inputs > 0 && (state === "blocked" ? inputsDone(record) : number(record.inputs))],
      ["Entry", entry],
      ["Submitted", time(record.submitted_ms)],
      ["Due", record.due_ms > record.submitted_ms && time(record.due_ms)],
      ["Started", time(record.started_ms)],
      ["Ended", time(record.ended_ms)],
      ["Expires", time(record.expires_ms)],
    ]} />
    ${meaning && awaited.length === 0 && html`<p class="hint">${sentence(meaning)}</p>`}
    ${awaited.length > 0 && html`
      <div class="tools">
        <span class="hint">Waits for</span>
        ${awaited.map((input) => html`<span><${NameLink} text=${input.id} href=${page.href({ record: input.id })} /> <${StateBadge} state=${input.state} /></span>`)}
        ${record.remaining > awaited.length && html`<span class="hint">and ${number(record.remaining - awaited.length)} more</span>`}
      </div>`}
    ${record.shrunk && html`<p class="hint">Any result, progress or error was discarded to save memory.</p>`}
    <${LastError} text=${record.error} />
    <${Payload} entry=${notes} />
    ${notes.fields.some(({ truncated }) => truncated) && html`<p class="hint"><code>weir job --full</code> shows the whole of a long value.</p>`}
    ${contents && html`<h3>Submitted with</h3><${Payload} entry=${contents} source=${entry && { ...at, id: entry }} />`}
    <footer>
      ${entry && ENTRY_LINKS[state] && html`<a href=${link("group", { ...at, group, tab: state, job: entry })}>${ENTRY_LINKS[state]}</a>`}
      ${mayRunNow && html`<button onClick=${() => page.act(runNow({ ...at, id: record.id }))}>Run now…</button>`}
      ${mayCancel && html`<button onClick=${() => page.act(cancelJob({ ...at, id: record.id }))}>Cancel the job…</button>`}
      <button onClick=${page.close}>Close</button>
    </footer>`;
}

/** An id without a record may be the ID of an entry, which `openEntry` shows. */
export function RecordDialog({ at, id, openEntry, page }) {
  const poll = usePoll(id, REFRESH_MS, async () => {
    const reply = await get("record", { ...at, id });
    const { remaining, inputs, notes, contents } = reply.record ?? {};
    return { ...reply, cost_us: readCost(remaining > 0 ? inputs : 1, (notes?.bytes ?? 0) + (contents?.bytes ?? 0)) };
  }, page.changes);
  const mayBeEntry = ENTRY_ID.test(id) && (poll.data?.record === null || poll.error?.code === "no-permission");
  // A bare number is more likely the user's own id, for which "gone" would be a wrong answer.
  const isEntry = mayBeEntry && id.includes("-");
  useEffect(() => void (isEntry && openEntry(id)), [isEntry]);
  const unknown = html`
    <p>This stream has no record of a job with this id.</p>
    <p class="hint">
      Only a submitted job has a record, by default until a day after its end. To find any other job,${" "}
      <a href=${link("stream", { ...at, tab: "entries" })}>search the entries</a>.
    </p>`;
  return html`
    <${Frame} id=${id} page=${page}>
      ${poll.data?.record
        ? html`<${Failure} error=${poll.error} /><${Record} at=${at} id=${id} ...${poll.data} page=${page} />`
        : html`
          ${poll.data && !isEntry ? unknown : html`<${Loading} poll=${poll} />`}
          ${mayBeEntry && !isEntry && html`<p><button class="link" onClick=${() => openEntry(`${id}-0`)}>Show the entry ${id}-0</button></p>`}
          ${closing(page)}`}
    <//>`;
}
