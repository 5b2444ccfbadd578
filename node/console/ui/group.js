// The page of a consumer group: its jobs by state, and its keys, consumers, policy and charts.

import { get, usePoll } from "./api.js";
import { Chart, rates } from "./chart.js";
import { Consumers, useConsumers } from "./consumers.js";
import { Findings } from "./findings.js";
import { duration, number } from "./format.js";
import { JobDialog, LetterDialog } from "./job.js";
import { Jobs } from "./jobs.js";
import { Keys } from "./keys.js";
import { Letters, letterCount, useSummary } from "./letters.js";
import { html, useRef } from "./libraries.js";
import { usePage } from "./page.js";
import { Policy } from "./policy.js";
import { FindJob, RecordDialog } from "./record.js";
import { Finished, Scheduled, useStreamCounts } from "./records.js";
import { pause, publish, resume } from "./repairs.js";
import { recordSample } from "./stream.js";
import { REFRESH_MS, isDefaultDeadKey } from "./streams.js";
import { TaskChip } from "./tasks.js";
import { Times } from "./times.js";
import { Chip, Failure, Loading, Name, NameLink, Notice, SearchForm, Tabs, link } from "./widgets.js";

const STATES = ["waiting", "running", "retrying"];

async function loadRules(of) {
  try {
    // Looking up one key returns the flow without visiting all keys.
    const [{ policy, exhausted_as: exhaustedAs }, { flow }] = await Promise.all([get("policy", of), get("keys", { ...of, value: "" })]);
    const { settings } = policy ? await get("settings", of) : { settings: [] };
    return { policy, exhaustedAs, flow, limits: Object.fromEntries(settings.map(({ name, value }) => [name, value])) };
  } catch (error) {
    if (error.code !== "no-permission") throw error;
    return { policy: null, flow: {}, limits: {}, denial: error };
  }
}

async function load(at, name) {
  const stream = await get("stream", at);
  const row = stream.groups.find((group) => group.name === name && !group.name_bytes);
  if (!row) {
    const among = stream.group_count > stream.groups.length ? ` among the ${number(stream.groups.length)} with the largest backlogs` : "";
    throw new Error(`The stream has no such group${among}. The stream's page lists its groups.`);
  }
  const rules = await loadRules({ ...at, group: name });
  // Without a DEADLETTER, the Rust worker writes the letters itself, to one of these keys.
  const byWorker = stream.dead_letters?.find(({ key }) => isDefaultDeadKey(at.key, key));
  const deadKey = rules.policy?.dead_letter ?? byWorker?.key;
  const { times, failing } = stream.work.find((one) => one.group === name) ?? {};
  return { ...row, ...rules, times, failing, deadKey, now_ms: stream.now_ms, cost_us: stream.cost_us, samples: await recordSample(at, stream, row) };
}

/** Only a policy counts its retries. Without one, they are the pending entries that no consumer has. */
function countJobs({ lag, pending, policy }, workers) {
  const { waiting: retrying = workers?.released ?? 0, exhausted = 0 } = policy ?? {};
  return { waiting: lag, running: Math.max(0, pending - retrying - exhausted), retrying, exhausted };
}

/** The server says which tab has the exhausted jobs, so that the counts are those of the worker libraries. */
function exhaustedIn(tab, { exhaustedAs, counts }) {
  return tab === exhaustedAs ? counts.exhausted : 0;
}

function Charts({ samples, policy }) {
  const values = (field) => samples.map((sample) => sample[field]);
  const delivered = ({ entries_added: added, lag, lost, filtered }) => added - lag - lost - filtered;
  // Only a policy counts the entries that leave in other ways.
  const orTrimmed = policy ? "" : " or trimmed";
  const perSecond = {
    Added: rates(samples, ({ entries_added: added }) => added),
    [`Delivered${orTrimmed}`]: rates(samples, delivered),
    [`Acknowledged${orTrimmed}`]: rates(samples, (sample) => delivered(sample) - sample.pending - sample.dead_lettered - sample.dropped),
    ...(policy && { "Dead or lost": rates(samples, ({ dead_lettered: dead, dropped, lost }) => dead + dropped + lost) }),
  };
  return html`
    <div class="columns">
      <${Chart} title="Jobs per second" samples=${samples} series=${perSecond} />
      <${Chart} title="Backlog of the group" samples=${samples} series=${{ Waiting: values("lag"), "Running or retrying": values("pending") }} />
    </div>`;
}

function Navigation({ of, tab, group, ofStream, dead, page }) {
  const { counts, flow, limits, workers } = group;
  const href = (tab) => link("group", { ...of, tab, ordering_key: page.params.ordering_key, task: page.params.task });
  const hasStuck = workers?.consumers.some(({ stuck }) => stuck);
  const letters = group.deadKey === undefined ? { total: 0 } : dead;
  const allDead = letters && { ...letters, total: letters.total + exhaustedIn("dead", group) };
  return html`
    <div class="navigation">
      <${Tabs} label="Jobs" kind="states" current=${tab} href=${href} tabs=${[
        ["waiting", "Waiting", `${group.lag_exact ? "" : "≤ "}${number(counts.waiting)}`],
        ["running", "Running", number(counts.running + exhaustedIn("running", group)), exhaustedIn("running", group) > 0 && "bad"],
        // Healthy workers return jobs that they have taken ahead.
        ["retrying", "Retrying", number(counts.retrying), counts.retrying > 0 && group.failing !== 0 && "warn"],
        ["scheduled", "Scheduled", number(ofStream.scheduled)],
        ["dead", "Dead", letterCount(allDead), allDead?.total > 0 && "bad"],
        // A count of 0 would suggest that a queue without records finishes nothing.
        (ofStream.records?.ended > 0 || tab === "finished") && ["finished", "Finished", number(ofStream.records?.ended)],
      ]} />
      <${Tabs} label="Group" current=${tab} href=${href} tabs=${[
        limits["key-field"] && ["keys", "Keys", number(flow.keys), flow.paused_keys > 0 && "warn"],
        ["consumers", "Consumers", number(group.consumers), hasStuck && "bad"],
        ["policy", "Policy"],
        ["charts", "Charts"],
      ]} />
    </div>`;
}

function Title({ at, of, group, page }) {
  const { act, params } = page;
  const findKey = (search) => location.assign(link("group", { ...of, tab: "keys", search }));
  return html`
    <div class="title">
      <h1><${NameLink} text=${of.key} href=${link("stream", at)} /> <span class="hint">/</span> <${Name} text=${of.group} /></h1>
      <span class="hint">database ${of.db}</span>
      ${group && html`
        <div class="tools">
          ${group.limits["key-field"] && html`<${SearchForm} label="Find a key" value=${params.search} onSearch=${findKey} />`}
          <${FindJob} page=${page} />
          <button onClick=${() => act(publish(at))}>Publish…</button>
          ${group.flow.paused
            ? html`<button class="primary" onClick=${() => act(resume(of))}>Resume…</button>`
            : html`<button onClick=${() => act(pause(of))}>Pause…</button>`}
        </div>`}
    </div>`;
}

export function GroupPage({ params }) {
  const at = { db: Number(params.db ?? 0), key: params.key };
  const of = { ...at, group: params.group };
  const shared = usePage("group", params);
  const poll = usePoll("group", REFRESH_MS, () => load(at, of.group), shared.changes);
  const page = { ...shared, nowMs: poll.data?.now_ms };
  const deadAt = poll.data?.deadKey === undefined ? null : { db: at.db, key: poll.data.deadKey };
  const letters = deadAt && { ...deadAt, stream: of.key, group: of.group };
  const summary = useSummary(letters, page.changes);
  const consumers = useConsumers(of, page.changes);
  const ofStream = useStreamCounts(at, page.changes);
  /** @type {Ref<string | undefined>} */
  const firstTab = useRef();
  const title = html`<${Title} at=${at} of=${of} group=${poll.data} page=${page} />`;
  if (!poll.data) return html`${title}<${Loading} poll=${poll} />`;

  const group = { ...poll.data, workers: consumers.data, counts: countJobs(poll.data, consumers.data) };
  const keyChip = params.ordering_key !== undefined && html`<${Chip} label="Key" text=${params.ordering_key} href=${page.href({ ordering_key: null })} />`;
  const jobs = (state) => html`
    <div class="tools filters">${keyChip}<${TaskChip} page=${page} /></div>
    <${Jobs} key=${state} of=${of} state=${state} group=${group} page=${page} />`;
  const views = {
    ...Object.fromEntries(STATES.map((state) => [state, jobs(state)])),
    scheduled: html`<${Scheduled} at=${at} counts=${ofStream} page=${page} />`,
    finished: html`<${Finished} at=${at} page=${page} />`,
    dead: letters
      ? html`<${Letters} scope=${letters} summary=${summary} page=${page} />`
      : html`<div class="card"><p class="empty">This group has no dead-letter stream. <a href=${page.href({ tab: "policy" })}>Set one in its policy.</a></p></div>`,
    keys: html`<${Keys} of=${of} group=${group} page=${page} />`,
    consumers: html`<${Consumers} of=${of} poll=${consumers} page=${page} />`,
    policy: html`<${Policy} of=${of} group=${group} page=${page} />`,
    charts: html`<${Charts} policy=${group.policy} samples=${group.samples} /><${Times} times=${group.times} />`,
  };
  // The default is chosen once, so that the page does not change under the cursor.
  firstTab.current ??= STATES.find((state) => group.counts[state] > 0) ?? (group.counts.exhausted > 0 ? group.exhaustedAs : "waiting");
  const wanted = params.tab === "exhausted" ? group.exhaustedAs : params.tab;
  const tab = Object.hasOwn(views, wanted) ? wanted : firstTab.current;
  const exhausted = exhaustedIn(tab, group) > 0 && html`<${Jobs} key="exhausted" of=${of} state="exhausted" group=${group} page=${page} />`;
  const { paused, paused_until_ms: untilMs } = group.flow;
  return html`
    ${title}
    <${Failure} error=${poll.error} />
    ${paused && html`<${Notice} tone="warn">This group is paused ${untilMs ? `for another ${duration(untilMs - page.nowMs)}` : "until it is resumed"}.<//>`}
    <${Findings} at=${at} group=${of.group} changes=${page.changes} />
    <${Navigation} of=${of} tab=${tab} group=${group} ofStream=${ofStream} dead=${summary.data} page=${page} />
    ${tab === "dead" && exhausted}
    ${views[tab]}
    ${tab === "running" && exhausted}
    ${params.record && html`<${RecordDialog} key=${params.record} at=${at} id=${params.record} openEntry=${(job) => page.go({ job })} page=${page} />`}
    ${params.job && html`<${JobDialog} key=${params.job} of=${of} id=${params.job} group=${group} page=${page} />`}
    ${params.letter && deadAt && html`<${LetterDialog} key=${params.letter} at=${deadAt} id=${params.letter} page=${page} />`}
    ${page.dialog}`;
}
