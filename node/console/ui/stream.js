// The page of a stream: its groups and charts, its entries, its scheduled and finished jobs, and its letters if it is a dead-letter stream.

import { setPosition, trim } from "./actions.js";
import { get, usePoll } from "./api.js";
import { Chart, rates, record } from "./chart.js";
import { Entries, EntryDialog } from "./entries.js";
import { Findings } from "./findings.js";
import { bytes, duration, number, rate } from "./format.js";
import { LetterDialog } from "./job.js";
import { Letters, letterCount, useSummary } from "./letters.js";
import { html, useRef, useState } from "./libraries.js";
import { usePage } from "./page.js";
import { FindJob, RecordDialog } from "./record.js";
import { Finished, Scheduled, useStreamCounts } from "./records.js";
import { editRetention, publish } from "./repairs.js";
import { Search } from "./search.js";
import { REFRESH_MS, deadLetters } from "./streams.js";
import { Card, Failure, Id, Loading, Name, NameLink, Table, Tabs, Tiles, link } from "./widgets.js";

/** A stream counts as a dead-letter stream if there is a letter among this many of its first entries. */
const PROBED = 10;

/** Adds the present figures to the history of a group, or of a stream without groups, and returns that history. */
export function recordSample(at, { now_ms: ms, entries_added, length, work }, group) {
  const { dead_lettered = 0, dropped = 0, lost = 0, filtered = 0 } = work.find((one) => one.group === group?.name) ?? {};
  const sample = { ms, entries_added, length, lag: group?.lag, pending: group?.pending, dead_lettered, dropped, lost, filtered };
  return record(JSON.stringify([at.db, at.key, group?.name]), sample, { ...at, group: group?.name });
}

const probe = (at) => get("dead-letters", { ...at, examine: PROBED, count: 1 }).then(({ letters }) => letters.length > 0, () => false);

async function load(at, previous) {
  const stream = await get("stream", at);
  // The node records a stream with groups only as part of their histories.
  const charted = stream.groups.find(({ name }) => name === previous?.charted?.name) ?? stream.groups.find(({ name_bytes }) => !name_bytes);
  const hasLetters = previous?.hasLetters ?? (stream.length > 0 ? await probe(at) : null);
  return { ...stream, charted, hasLetters, samples: await recordSample(at, stream, charted) };
}

function Overview({ at, stream: { groups, group_count: total, samples }, added, act }) {
  const columns = [
    { title: "Group", kind: "lead", cell: ({ name, name_bytes }) => html`<${NameLink} text=${name} cut=${name_bytes} href=${link("group", { ...at, group: name })} />` },
    { title: "Consumers", kind: "num wide", cell: (group) => number(group.consumers) },
    { title: "Lag", kind: "num fact", cell: (group) => `${group.lag_exact ? "" : "≤ "}${number(group.lag)}` },
    { title: "Pending", kind: "num fact", cell: (group) => number(group.pending) },
    { title: "Oldest pending", kind: "num wide", cell: (group) => duration(group.oldest_pending_ms) },
    { title: "Position", kind: "num wide id", cell: (group) => html`<${Id} id=${group.last_delivered_id} />` },
    { title: "", kind: "num buttons", cell: (group) => !group.name_bytes && html`<button onClick=${() => act(setPosition({ ...at, group: group.name }))}>Move…</button>` },
  ];
  const hint = total > groups.length ? `${number(total - groups.length)} with a smaller backlog are not shown` : total > 0 && "Open a group to see its jobs";
  return html`
    <${Card} title="Groups" tools=${html`<span class="hint">${hint}</span>`}>
      <${Table} stacks columns=${columns} rows=${groups.toSorted((a, b) => a.name.localeCompare(b.name))} rowKey=${({ name }) => name} empty="This stream has no consumer groups." />
    <//>
    <div class="columns">
      <${Chart} title="Entries per second" samples=${samples} series=${{ Added: added }} />
      <${Chart} title="Length" samples=${samples} series=${{ Entries: samples.map(({ length }) => length) }} />
    </div>`;
}

export function StreamPage({ params }) {
  const at = { db: Number(params.db ?? 0), key: params.key };
  const shared = usePage("stream", params);
  const { act, changes } = shared;
  const poll = usePoll("stream", REFRESH_MS, (previous) => load(at, previous), changes);
  const stream = poll.data;
  const page = { ...shared, nowMs: stream?.now_ms };
  const hasLetters = params.letters !== undefined || stream?.hasLetters;
  const summary = useSummary(hasLetters ? at : null, changes);
  const ofStream = useStreamCounts(at, changes);
  /** @type {State<string | null | undefined>} */
  const [openedId, open] = useState();
  /** @type {Ref<string | undefined>} */
  const firstTab = useRef();
  const title = html`
    <div class="title">
      <h1><${Name} text=${at.key} /></h1>
      <span class="hint">database ${at.db}${stream && `, shard ${stream.shard}`}</span>
      ${stream && html`
        <div class="tools">
          <${FindJob} page=${page} />
          <button onClick=${() => act(publish(at))}>Publish…</button>
          <button onClick=${() => act(editRetention(at))}>Retention…</button>
          <button onClick=${() => act(trim(at, stream))}>Trim…</button>
        </div>`}
    </div>`;
  if (!stream) return html`${title}<${Loading} poll=${poll} />`;

  const added = rates(stream.samples, (sample) => sample.entries_added);
  const hasGroups = stream.group_count > 0;
  function openEntry(id) {
    page.close();
    open(id);
  }
  const views = {
    dead: html`<${Letters} scope=${at} summary=${summary} page=${page} />`,
    overview: html`<${Overview} at=${at} stream=${stream} added=${added} act=${act} />`,
    entries: html`<${Search} at=${at} open=${open} /><${Entries} at=${at} changes=${changes} open=${open} />`,
    scheduled: html`<${Scheduled} at=${at} counts=${ofStream} page=${page} />`,
    finished: html`<${Finished} at=${at} page=${page} />`,
  };
  // The default is chosen once, so that the page does not change under the cursor.
  firstTab.current ??= hasLetters ? "dead" : hasGroups ? "overview" : "entries";
  const tab = Object.hasOwn(views, params.tab) ? params.tab : firstTab.current;
  return html`
    ${title}
    <${Failure} error=${poll.error} />
    <${Tiles} tiles=${[
      ["Length", number(stream.length)],
      ["Added/s", rate(added.at(-1))],
      ...(hasGroups ? [["Lag", number(stream.lag)], ["Pending", number(stream.pending)], ["Consumers", number(stream.consumers)]] : []),
      ...(!hasLetters && (hasGroups || stream.dead_letters) ? [["Dead letters", deadLetters(stream)]] : []),
      ["Memory", bytes(stream.memory_bytes)],
      ["On disk", bytes(stream.disk_bytes)],
    ]} />
    <${Findings} at=${at} changes=${changes} />
    <div class="navigation">
      <${Tabs} label="Stream" current=${tab} href=${(tab) => link("stream", { ...at, letters: params.letters, tab, task: params.task })} tabs=${[
        hasLetters && ["dead", "Dead letters", letterCount(summary.data), summary.data?.total > 0 && "bad"],
        ["overview", "Overview"],
        ["entries", "Entries"],
        (ofStream.scheduled > 0 || tab === "scheduled") && ["scheduled", "Scheduled", number(ofStream.scheduled)],
        (ofStream.records?.ended > 0 || tab === "finished") && ["finished", "Finished", number(ofStream.records?.ended)],
      ]} />
    </div>
    ${views[tab]}
    ${params.record && html`<${RecordDialog} key=${params.record} at=${at} id=${params.record} openEntry=${openEntry} page=${page} />`}
    ${params.letter && html`<${LetterDialog} key=${params.letter} at=${at} id=${params.letter} page=${page} />`}
    ${openedId && html`<${EntryDialog} at=${at} id=${openedId} groups=${stream.groups} onClose=${() => open(null)} />`}
    ${page.dialog}`;
}
