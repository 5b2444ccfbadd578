// A group's policy and its counters.

import { number, setting } from "./format.js";
import { html } from "./libraries.js";
import { editPolicy, removePolicy } from "./repairs.js";
import { Badge, Card, Facts, Failure, Name, NameLink, link } from "./widgets.js";

export function Policy({ of, group, page: { act } }) {
  if (group.denial) return html`<${Failure} error=${group.denial} />`;
  const tools = html`
    <button onClick=${() => act(editPolicy(of))}>${group.policy ? "Edit…" : "Set a policy…"}</button>
    ${group.policy && html`<button onClick=${() => act(removePolicy(of))}>Remove…</button>`}`;
  return html`
    <${Card} title="Policy" tools=${tools}>
      ${group.policy ? html`<${PolicyFacts} of=${of} ...${group} />` : html`<p class="empty">This group has no policy, so the server retries nothing.</p>`}
    <//>`;
}

function PolicyFacts({ of, policy, limits, flow }) {
  const orOff = (value, show) => (value ? show(value) : "off");
  const target = (key) => html`<${NameLink} text=${key} href=${link("stream", { db: of.db, key, letters: 1 })} />`;
  const ratio = limits["priority-ratio"] || "10";
  const queued = (limits["priority-field"] && flow.queued_by_priority) || [];
  const alarming = (count, tone) => (count > 0 ? html`<${Badge} tone=${tone}>${number(count)}<//>` : "0");
  return html`
    <${Facts} facts=${[
      ["Ack wait", orOff(policy.ack_wait_ms, setting)],
      ["Back-off", policy.backoff_ms.map(setting).join(", ")],
      ["Jitter", orOff(limits.jitter, (percent) => `${percent}%`)],
      ["Max deliveries", orOff(policy.max_deliver, number)],
      ["Dead-letter stream", policy.dead_letter === null ? "off" : target(policy.dead_letter)],
      ["Max pending", orOff(policy.max_pending, number)],
      ["Consumer TTL", orOff(policy.consumer_ttl_ms, setting)],
      ["Rate", html`${limits.rate || "off"} ${flow.throttled && html`<${Badge} tone="plain">reached<//>`}`],
      ["Key field", orOff(limits["key-field"], (field) => html`<${Name} text=${field} />`)],
      ...(limits["key-field"] ? [
        ["Pending per key", limits["per-key"] || "1"],
        ["A dead letter", limits["on-dead"] ? "pauses its key" : "releases its key"],
        ["Rate per key", limits["key-rate"] || "off"],
      ] : []),
      ["Priority field", orOff(limits["priority-field"], (field) => html`<${Name} text=${field} />`)],
      ...(limits["priority-field"] ? [["Priority ratio", ratio === "0" ? "strict" : `${ratio} to 1`]] : []),
      ["Filter", orOff(limits.filter, (filter) => html`<${Name} text=${filter} />`)],
    ]} />
    <${Facts} facts=${[
      ["Waiting for a retry", number(policy.waiting)],
      ["Exhausted, still pending", alarming(policy.exhausted, "bad")],
      ["Redelivered in total", number(policy.redelivered)],
      ["Dead-lettered in total", number(policy.dead_lettered)],
      ["Dropped in total", alarming(policy.dropped, "warn")],
      ...(limits.filter ? [["Skipped by the filter", number(flow.filtered ?? 0)]] : []),
    ]} />
    ${queued.length > 0 && html`<${Facts} facts=${queued.map((count, at) => [`Queued at priority ${at + 1}`, number(count)])} />`}`;
}
