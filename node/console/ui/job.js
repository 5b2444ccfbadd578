// One job or dead letter: its state, its last error, its contents, and the action that runs it again.

import { acknowledge, cancelJob, purge, replay, runNow } from "./actions.js";
import { get, post, readCost, usePoll } from "./api.js";
import { attemptAge, attempts, deathReason, due, duration, idTime, sentence } from "./format.js";
import { ESTIMATE } from "./jobs.js";
import { html, useEffect, useState } from "./libraries.js";
import { Payload } from "./payload.js";
import { giveBack, retryNow } from "./repairs.js";
import { REFRESH_MS } from "./streams.js";
import { Badge, Copy, Dialog, Facts, Failure, Loading, Name, NameLink, Notice, StateBadge, link, withCode } from "./widgets.js";

const BLOCKS_KEY = "It was dead-lettered, and blocks its key until it is replayed or the key is resumed.";

const name = (text) => text != null && html`<${Name} text=${text} />`;

const recordLink = (record, href) => record != null && html`<${NameLink} text=${record} href=${href({ record })} />`;

export const LastError = ({ text }) => text && html`
  <div class="detail failure">
    <header><h3>Last error</h3><${Copy} text=${text} what="the error" /></header>
    <pre tabindex="0"><b>${text.split("\n")[0]}</b>${text.replace(/^[^\n]*/, "")}</pre>
  </div>`;

/** Shows the preview of `action` at once, so that one click confirms it. A new `version` of the job gets a new preview. */
function useRerun(action, version, page) {
  /** @type {State<{ busy?: boolean, result?: Reply, error?: Error }>} */
  const [{ busy, result, error }, setState] = useState({});
  // A job that fails again can be retried again.
  useEffect(() => void (action && setState({})), [version]);
  const send = (request) => post(`actions/${action.path}`, request);
  const preview = usePoll(action && !result ? version : null, 0, () => send(action.target));
  async function confirm({ currentTarget }) {
    // The button is about to go, and would take the keyboard focus with it.
    currentTarget.closest("dialog").focus();
    setState({ busy: true });
    setState(await send(preview.data.request).then((result) => ({ result }), (error) => ({ error })));
    page.changed();
  }
  const [outcome, failure] = [result ?? preview.data, error ?? preview.error];
  return {
    isDone: result?.affected > 0,
    isRefused: preview.data?.request === null,
    notices: html`
      ${failure && html`<${Notice} tone="bad">${withCode(failure.message)}<//>`}
      ${outcome && html`
        <${Notice} tone=${result?.affected > 0 ? "good" : outcome.warnings.length > 0 ? "warn" : "plain"}>
          ${outcome.summary} ${withCode(outcome.warnings.join(" "))}
        <//>`}`,
    button: action && !result && html`<button class="primary" disabled=${busy || !outcome?.request} onClick=${confirm}>${action.verb}</button>`,
  };
}

function Letter({ at, letter, mayDelete, page }) {
  const target = { ...at, ids: [letter.id] };
  const rerun = useRerun(mayDelete && replay(target), letter.id, page);
  const origin = { db: at.db, key: letter.stream, group: letter.group };
  const source = usePoll(letter.id, 0, () => get("job", { ...origin, id: letter.source_id }));
  const reason = deathReason(letter.reason);
  return html`
    <${Facts} facts=${[
      ["State", rerun.isDone ? html`<${Badge} tone="good">replayed<//>` : html`<${Badge} tone="bad">dead<//>`],
      ["Attempts", attempts(letter.deliveries)],
      ["Cause", reason],
      ["Key", name(letter.ordering_key)],
      ["Group", html`<${NameLink} text="${letter.stream} / ${letter.group}" href=${link("group", origin)} />`],
      ["Added", idTime(letter.source_id)],
      ["Failed", idTime(letter.id)],
      ["Record", recordLink(source.data?.job.record_id, (view) => link("group", { ...origin, tab: "dead", ...view }))],
    ]} />
    <${LastError} text=${(letter.error || !reason) && letter.error_text} />
    <${Payload} entry=${letter} source=${!rerun.isDone && { ...at, id: letter.id }} />
    <footer>
      ${rerun.notices}
      ${rerun.isDone && html`<a href=${link("group", { ...origin, tab: "retrying", job: letter.source_id })}>Follow the job</a>`}
      ${!rerun.isDone && mayDelete && html`<button onClick=${() => page.act(purge(target))}>Purge…</button>`}
      <button onClick=${page.close}>Close</button>
      ${rerun.isRefused ? html`<button onClick=${() => page.act(replay(target))}>Replay options…</button>` : rerun.button}
    </footer>`;
}

function Job({ of, job, meaning, exact, may_give_back: mayGiveBack, gap, policy, page }) {
  const target = { ...of, ids: [job.id] };
  const [isRunning, isReleased] = [job.consumer !== null, job.state === "retrying" || job.state === "exhausted"];
  const retry = isReleased && mayGiveBack && retryNow({ ...target, state: "retrying" });
  const isDue = job.state === "retrying" && exact && job.until_ms === null;
  const rerun = useRerun(policy && !isDue && retry, `${job.state}/${job.attempt}/${job.until_ms}`, page);
  return html`
    <${Facts} facts=${[
      ["State", html`<${StateBadge} state=${job.state} />`],
      ["Record", recordLink(job.record_id, page.href)],
      ["Attempt", job.attempt > 0 && attempts(job.attempt, policy)],
      ["Retry", job.state === "retrying" && exact && (policy ? due(job.until_ms, page.nowMs) : "when claimed")],
      ["Consumer", name(job.consumer)],
      ["Running for", isRunning && attemptAge(job, page.nowMs)],
      ["Last heard of", isRunning && `${duration(job.idle_ms)} ago`],
      ["Times out", isRunning && job.until_ms && due(job.until_ms, page.nowMs)],
      ["Key", job.ordering_key !== null && html`<${NameLink} text=${job.ordering_key} href=${link("group", { ...of, tab: "keys", search: job.ordering_key })} />`],
      ["Priority", job.priority],
      ["Added", job.state !== "gone" && idTime(job.id)],
    ]} />
    ${[job.state === "dead" ? BLOCKS_KEY : sentence(meaning), gap, !exact && ESTIMATE].map((text) => text && html`<p class="hint">${text}</p>`)}
    <${LastError} text=${job.error_text} />
    ${job.fields
      ? html`<${Payload} entry=${job} source=${{ db: of.db, key: of.key, id: job.id }} />`
      : job.state !== "gone" && html`<p class="hint">Its contents are no longer in the stream. If it was replayed, the group holds a copy for its workers.</p>`}
    <footer>
      ${rerun.notices}
      ${(isRunning || isReleased) && (job.record_id === null
        ? html`<button onClick=${() => page.act(acknowledge(target))}>Acknowledge…</button>`
        : html`<button onClick=${() => page.act(cancelJob({ db: of.db, key: of.key, id: job.record_id }))}>Cancel the job…</button>`)}
      ${isRunning && mayGiveBack && html`<button onClick=${() => page.act(giveBack(target))}>Give back…</button>`}
      ${retry && job.until_ms > page.nowMs && html`<button onClick=${() => page.act(runNow({ ...of, entry: job.id }))}>Run now, keeping its attempts…</button>`}
      ${retry && !policy && html`<button onClick=${() => page.act(retry)}>Retry now…</button>`}
      <button onClick=${page.close}>Close</button>
      ${rerun.button}
    </footer>`;
}

/** Returns the key and ID of a job's `letter`, or describes the `gap` in the search. */
async function findLetter(of, id, deadKey) {
  try {
    const { letter, partial } = await get("job-letter", { ...of, id });
    if (letter || deadKey === undefined) return { letter };
    const [namesake] = (await get("dead-letters", { db: of.db, key: deadKey, id })).letters;
    if (namesake) return { gap: `This is the ID of the dead letter of job ${namesake.source_id}.` };
    return { gap: partial.includes(deadKey) ? `Only a part of ${deadKey} was searched for its dead letter.` : `It has no dead letter in ${deadKey}.` };
  } catch (error) {
    return { gap: `The dead letters could not be searched: ${error.message}` };
  }
}

export const Frame = ({ id, page, children }) => html`
  <${Dialog} title="Job ${id ?? ""}" kind="job" tools=${id && html`<${Copy} text=${id} what="the ID" />`} onClose=${page.close}>${children}<//>`;

export const closing = (page) => html`<footer><button onClick=${page.close}>Close</button></footer>`;

/** Follows a job through its states, and hands over to its dead letter if it has one. */
export function JobDialog({ of, id, group: { policy, deadKey }, page }) {
  const poll = usePoll(id, REFRESH_MS, async (previous) => {
    const reply = await get("job", { ...of, id });
    const { state, bytes = 0 } = reply.job;
    const known = previous?.job.state === state ? previous.search : null;
    const search = known ?? (reply.ended ? await findLetter(of, id, deadKey) : {});
    return { ...reply, search, cost_us: readCost(1, bytes) };
  }, page.changes);
  const { letter, gap } = poll.data?.search ?? {};
  useEffect(() => {
    if (!letter) return;
    location.replace(letter.key === deadKey ? page.href({ letter: letter.id }) : link("stream", { db: of.db, key: letter.key, letter: letter.id }));
  }, [letter]);
  return html`
    <${Frame} id=${id} page=${page}>
      ${poll.data && !letter
        ? html`<${Failure} error=${poll.error} /><${Job} of=${of} ...${poll.data} gap=${gap} policy=${policy} page=${page} />`
        : html`<${Loading} poll=${poll} />${closing(page)}`}
    <//>`;
}

export function LetterDialog({ at, id, page }) {
  const poll = usePoll(id, 0, () => get("dead-letters", { ...at, id }));
  const letter = poll.data?.letters[0];
  return html`
    <${Frame} id=${letter?.source_id} page=${page}>
      ${letter
        ? html`<${Letter} at=${at} letter=${letter} mayDelete=${poll.data.may_delete} page=${page} />`
        : html`${poll.data ? html`<p>This dead letter was replayed, purged or trimmed.</p>` : html`<${Loading} poll=${poll} />`}${closing(page)}`}
    <//>`;
}
