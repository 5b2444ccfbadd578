// The findings of `weir doctor`, on the page of their subject.

import { get, usePoll } from "./api.js";
import { clock, number } from "./format.js";
import { html, useState } from "./libraries.js";
import { Badge, Card, Failure, Name, link, withCode } from "./widgets.js";

const TONES = { note: "plain", warning: "warn", critical: "bad" };
const SHOWN = 4;
/** A stream's checks repeat at this interval. The others visit every key, so they repeat only on request. */
const STREAM_MS = 30_000;

/** The tab of a group's page that shows the cause of a finding. The other findings of groups concern the policy. */
const TABS = {
  waiting: ["no-consumers", "growing-backlog", "starved-jobs", "trimmed-unread", "lost-jobs", "paused-group"],
  running: ["stuck-pending", "long-attempt", "poison-entry", "trimmed-pending", "pending-limit"],
  exhausted: ["exhausted-entries", "exhausted-keys"],
  retrying: ["failing-jobs", "unknown-tasks", "waiting-for-memory"],
  dead: ["dead-letter-keys", "dead-letters"],
  keys: ["paused-keys", "stalled-index"],
  consumers: ["dead-consumer", "idle-consumers"],
};

export const casesOf = (findings) => findings.flatMap(({ code, summary, cases }) => cases.map((found) => ({ ...found, code, summary })));

const isStreamSubject = (name) => /^(stream|shard|all streams|the remaining)\b/.test(name);

export const isGapInStreams = ({ subjects }) => subjects.some(isStreamSubject);

export function target({ code, db, stream: key, group }) {
  if (key === undefined) return link("cluster");
  if (group === undefined) return link("stream", { db, key, tab: /cron|timer|interval|overdue/.test(code) ? "scheduled" : null });
  return link("group", { db, key, group, tab: Object.keys(TABS).find((tab) => TABS[tab].includes(code)) ?? "policy" });
}

function subject(found) {
  const { node, stream, group } = found;
  if (stream === undefined) return node && html`<${Name} text=${node} />: `;
  return html`<a href=${target(found)}><${Name} text=${group === undefined ? stream : `${stream} / ${group}`} /></a>: `;
}

const headline = (found) => html`
  <${Badge} tone=${TONES[found.severity]}>${found.severity}<//> <b>${withCode(found.summary)}</b> <span class="hint wide">${found.code}</span>`;

const explanation = (found) => html`
  <div>${subject(found)}${withCode(found.evidence)}</div>
  <div class="hint">Remedy: ${withCode(found.remedy)}</div>`;

const item = (found) => html`<li><div>${headline(found)}</div>${explanation(found)}</li>`;

/** A group's page keeps each finding to one line, so that the jobs stay in view. */
const folded = (found) => html`<li key=${found.code}><details><summary>${headline(found)}</summary>${explanation(found)}</details></li>`;

/** Shows the findings of the stream `at` or of its `group`, or else those of all streams or `ofCluster`. */
export function Findings({ at, group, ofCluster = false, changes }) {
  const [showsAll, setShowsAll] = useState(false);
  const load = async () => ({ ...(await get("findings", { ...at, count: ofCluster ? 10 : null })), ms: Date.now() });
  const poll = usePoll("findings", at ? STREAM_MS : 0, load, changes);
  const { findings = [], not_checked: gaps = [], streams, streams_inspected: inspected, ms } = poll.data ?? {};
  const cases = casesOf(findings)
    .filter(({ stream }) => (stream === undefined) === ofCluster)
    .filter((found) => group === undefined || (found.group ?? group) === group);
  if (at && cases.length === 0 && !poll.error) return null;
  if (group !== undefined && !poll.error) return html`<section class="card" aria-label="Findings"><ul class="findings">${cases.map(folded)}</ul></section>`;
  const ownGaps = gaps.filter(({ subjects }) => subjects.some((name) => isStreamSubject(name) !== ofCluster));
  const scope = !ofCluster && inspected < streams ? `, in the worst ${number(inspected)} of ${number(streams)} streams` : "";
  const tools = html`
    <span class="hint">${ms ? `${cases.length || "None"} at ${clock(ms)}${scope}` : !poll.error && "Checking…"}</span>
    ${cases.length > SHOWN && html`<button onClick=${() => setShowsAll(!showsAll)}>${showsAll ? "Show fewer" : "Show all"}</button>`}
    <button onClick=${poll.refresh}>Check again</button>`;
  return html`
    <${Card} title="Findings" tools=${tools}>
      <${Failure} error=${poll.error} />
      <ul class="findings">
        ${cases.slice(0, showsAll ? undefined : SHOWN).map(item)}
        ${ownGaps.slice(0, SHOWN).map(({ codes, reason }) => html`<li class="hint" title=${codes.join(", ")}>Not checked everywhere: ${withCode(reason)}</li>`)}
      </ul>
    <//>`;
}
