// The findings of `weir doctor`, on the page of their subject.

import { get, usePoll } from "./api.js";
import { clock, number } from "./format.js";
import { html, useEffect, useState } from "./libraries.js";
import { Badge, Card, Failure, Name, link } from "./widgets.js";

const TONES = { note: "plain", warning: "warn", critical: "bad" };
const SHOWN = 4;
/** A stream's checks repeat at this interval. The others visit every key, so they repeat only on request. */
const STREAM_MS = 30_000;

const withCode = (text) => text.split("`").map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));

function subject({ node, db, stream: key, group }) {
  if (key === undefined) return node && html`<${Name} text=${node} />: `;
  return html`<a href=${link("stream", { db, key, group })}><${Name} text=${group === undefined ? key : `${key} / ${group}`} /></a>: `;
}

const item = (found) => html`
  <li>
    <div><${Badge} tone=${TONES[found.severity]}>${found.severity}<//> <b>${found.summary}</b> <span class="hint">${found.code}</span></div>
    <div>${subject(found)}${found.evidence}</div>
    <div class="hint">Remedy: ${withCode(found.remedy)}</div>
  </li>`;

/** Shows the findings of the stream `at`, or else those of all streams or `ofCluster`. */
export function Findings({ at, ofCluster = false, changes }) {
  const [showsAll, setShowsAll] = useState(false);
  const poll = usePoll("findings", at ? STREAM_MS : 0, async () => ({ ...(await get("findings", { ...at, count: ofCluster ? 10 : null })), ms: Date.now() }));
  useEffect(() => void (changes && poll.refresh()), [changes]);
  const { findings = [], not_checked: gaps = [], streams, streams_inspected: inspected, ms } = poll.data ?? {};
  const cases = findings.flatMap(({ code, summary, cases }) => cases.map((found) => ({ ...found, code, summary })))
    .filter(({ stream }) => (stream === undefined) === ofCluster);
  if (at && cases.length === 0 && !poll.error) return null;
  const ownGaps = gaps.filter(({ subjects }) => subjects.some((name) => /^(stream|shard|all streams|the remaining)\b/.test(name) !== ofCluster));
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
