// The consumers of a group, with the stuck ones first.

import { claim, deleteConsumer } from "./actions.js";
import { get, usePoll } from "./api.js";
import { duration, number, setting } from "./format.js";
import { html, useState } from "./libraries.js";
import { PAGE } from "./paging.js";
import { giveBack } from "./repairs.js";
import { REFRESH_MS } from "./streams.js";
import { Badge, Card, Failure, Loading, Name, Table } from "./widgets.js";

const CONSUMERS_MAX = 1000;
/** The server's work per consumer, which slows the polling of very large groups. */
const COST_US_PER_CONSUMER = 5;

export function useConsumers(of, changes) {
  const [count, setCount] = useState(PAGE);
  const poll = usePoll("consumers", REFRESH_MS, async () => {
    const list = await get("consumers", { ...of, count });
    return { ...list, cost_us: list.total * COST_US_PER_CONSUMER };
  }, `${changes}/${count}`);
  return { ...poll, showMore: () => setCount(Math.min(count * 10, CONSUMERS_MAX)) };
}

export function Consumers({ of, poll, page: { act } }) {
  const { consumers, total, stuck_after_ms: stuckMs } = poll.data ?? {};
  const columns = [
    { title: "Consumer", kind: "lead", cell: ({ name, stuck }) => html`<${Name} text=${name} /> ${stuck && html`<${Badge} tone="bad">stuck<//>`}` },
    { title: "Running", kind: "num fact", cell: (consumer) => number(consumer.pending) },
    { title: "Last seen", kind: "num fact", cell: (consumer) => `${duration(consumer.idle_ms)} ago` },
    {
      title: "",
      kind: "num buttons",
      cell: ({ name: consumer, pending, stuck }) => html`
        <button class=${stuck ? "primary" : ""} disabled=${pending === 0} onClick=${() => act(giveBack({ ...of, consumer }))}>Give back…</button>
        <button disabled=${pending === 0} onClick=${() => act(claim({ ...of, consumer }, consumers))}>Claim…</button>
        <button onClick=${() => act(deleteConsumer({ ...of, consumer }))}>Delete…</button>`,
    },
  ];
  return html`
    <${Card} title="Consumers">
      ${!consumers ? html`<${Loading} poll=${poll} />` : html`
        <${Failure} error=${poll.error} />
        <${Table} stacks columns=${columns} rows=${consumers} rowKey=${({ name }) => name} empty="No consumer has read from this group." />
        <footer>
          <span class="hint">A consumer counts as stuck once it has held a job for ${setting(stuckMs)} without renewing it.</span>
          ${total > consumers.length && html`
            <span>${number(consumers.length)} of ${number(total)}</span>
            <button disabled=${consumers.length >= CONSUMERS_MAX} onClick=${poll.showMore}>More</button>`}
        </footer>`}
    <//>`;
}
