// The keys of a group with the blocked ones first, each with the action that unblocks it.

import { duration, idTime, number } from "./format.js";
import { html } from "./libraries.js";
import { giveBack, pause, resume } from "./repairs.js";
import { Badge, Card, Failure, Id, Name, Table, link } from "./widgets.js";

/** The tone and the text for each reason of XINFO KEYS. */
const REASONS = {
  "in-flight": ["plain", "in flight"],
  backoff: ["warn", "back-off"],
  exhausted: ["bad", "exhausted"],
  "dead-letter": ["bad", "dead letter"],
  paused: ["warn", "paused"],
  rate: ["plain", "at its rate"],
  perkey: ["plain", "at its limit"],
  ready: ["good", "ready"],
};

export function Keys({ of, poll, deadLetter, nowMs, act, open, showMore, lookUp }) {
  const { flow, keys, limits, partial, lookedUp } = poll.data;
  function state({ reason, until_ms }) {
    const [tone, text] = REASONS[reason] ?? ["plain", reason];
    return html`<${Badge} tone=${tone}>${text}<//>${until_ms > nowMs && ` for ${duration(until_ms - nowMs)}`}`;
  }
  function buttons({ key: value, id, reason }) {
    const isPaused = reason === "paused" || reason === "dead-letter";
    return html`
      ${reason === "dead-letter" && deadLetter && html`<a href=${link("stream", { db: of.db, key: deadLetter, letters: 1 })}>Replay its letter</a>`}
      ${["in-flight", "backoff", "exhausted"].includes(reason) && html`
        <button onClick=${() => act(giveBack({ ...of, ids: [id] }))}>${reason === "in-flight" ? "Give back…" : "Retry now…"}</button>`}
      ${value !== null && html`<button onClick=${() => act((isPaused ? resume : pause)({ ...of, value }))}>${isPaused ? "Resume…" : "Pause…"}</button>`}`;
  }
  const columns = [
    { title: "Key", kind: "key", cell: ({ key }) => (key === null ? html`<i>(no key)</i>` : html`<${Name} text=${key} />`) },
    { title: "State", kind: "key", cell: state },
    ...(limits["priority-field"] ? [{ title: "Priority", kind: "num wide", cell: ({ priority }) => priority }] : []),
    { title: "Backlog", kind: "num wide", cell: (key) => number(key.backlog) },
    { title: "Oldest entry", kind: "id wide", cell: ({ id }) => id && html`<${Id} id=${id} open=${open} />` },
    { title: "Age", kind: "num wide", cell: ({ id, age_ms }) => duration(id && idTime(id) ? age_ms : null) },
    { title: "Consumer", kind: "key wide", cell: ({ owner }) => owner !== null && html`<${Name} text=${owner} />` },
    { title: "", kind: "num buttons", cell: buttons },
  ];
  function search(event) {
    event.preventDefault();
    lookUp(new FormData(event.currentTarget).get("value"));
  }
  const notFound = partial ? "The key was not found." : "This key has no work and no pause.";
  const tools = html`
    <form class="tools" onSubmit=${search}>
      <input name="value" aria-label="Ordering key" placeholder="Key" autocomplete="off" />
      <button>Look up</button>
    </form>
    <button onClick=${() => act(pause(of, true))}>Pause a key…</button>
    <button disabled=${flow.paused_keys === 0} onClick=${() => act(resume(of, true))}>Resume a key…</button>`;
  return html`
    <${Card} title="Keys" tools=${tools}>
      <${Failure} error=${poll.error} />
      <${Table} columns=${columns} rows=${keys} rowKey=${({ key }) => JSON.stringify(key)} empty=${lookedUp === undefined ? "No key has work." : notFound} />
      <footer>
        <span class="hint">
          ${lookedUp === undefined ? "Blocked keys first, then the longest wait. " : "To list all keys, look up an empty value. "}
          ${partial && "Until the upgrade is finalized, only the longest waits are searched. "}
          ${flow.indexing && "The backlog is still being indexed."}
        </span>
        <span>${number(flow.keys)} in all, ${number(flow.ready_keys)} ready, ${number(flow.paused_keys)} paused</span>
        <button disabled=${!showMore} onClick=${showMore}>More</button>
      </footer>
    <//>`;
}
