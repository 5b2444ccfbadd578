// The badge in the page's header: the health of the cluster, and of its queues according to the doctor.

import { get, usePoll } from "./api.js";
import { clusterProblem } from "./cluster.js";
import { casesOf, isGapInStreams, target } from "./findings.js";
import { clock, number } from "./format.js";
import { html } from "./libraries.js";
import { Badge } from "./widgets.js";

const CHECK_MS = 10_000;
/** The most streams that the API inspects. */
const INSPECTED_MAX = 200;
/** The doctor lists the streams up to this many times, and each listing visits every key. */
const LISTINGS = 6;
/** The share of a check's duration that counts as work. The doctor mostly waits. */
const WORK_SHARE = 0.2;
const LISTED_MAX = 5;
/** These findings are advice about a queue that works. Any other warning about a stream counts as a problem. */
const ADVICE = /^(unbounded-stream|huge-stream|large-entries|idle-consumers|short-.*)$/;

/** These findings name no stream, but stop jobs on a cluster that is otherwise healthy. */
const OF_NODES = new Set(["commits-refused", "waiting-fan-outs", "ids-refused"]);

async function checkAll(previous) {
  // Repeated denials would fill the ACL log.
  if (previous?.denial) return previous;
  try {
    const listing = await get("streams", { count: 1 });
    const started = performance.now();
    const report = await get("findings", { count: INSPECTED_MAX });
    const workUs = 1000 * (performance.now() - started) * WORK_SHARE;
    return { ...report, ms: Date.now(), cost_us: Math.max(LISTINGS * listing.cost_us, workUs) };
  } catch (error) {
    if (error.code === "no-permission") return { denial: error };
    throw error;
  }
}

const problemsIn = (report) => casesOf(report?.findings ?? []).filter(({ stream, severity, code }) => (stream !== undefined || OF_NODES.has(code)) && severity !== "note" && !ADVICE.test(code));

function Problems({ problems }) {
  const worst = problems.find(({ severity }) => severity === "critical") ?? problems[0];
  const lines = new Set(problems.map(({ stream, group, summary }) => stream === undefined ? summary : `${stream}${group === undefined ? "" : ` / ${group}`}: ${summary}`));
  const title = [...lines].slice(0, LISTED_MAX).join("\n");
  return html`
    <a class="badge ${worst.severity === "critical" ? "bad" : "warn"}" href=${target(worst)} title=${title}>
      ${worst.summary}${lines.size > 1 && ", and more"}
    </a>`;
}

/** The tone, text and explanation of the badge if no problem is known. It says "Healthy" only after a complete check. */
function verdict(report, error) {
  const failure = error ?? report?.denial;
  if (failure) return ["plain", "Queues not checked", failure.message];
  if (!report) return ["plain", "Checking…", null];
  const { streams, streams_inspected: inspected, not_checked: gaps, ms } = report;
  const reasons = gaps.filter(isGapInStreams).map(({ reason }) => `\nNot checked everywhere: ${reason}`);
  const scope = `Checked ${number(inspected)} of ${number(streams)} streams at ${clock(ms)}.${reasons.slice(0, LISTED_MAX).join("")}`;
  if (inspected < streams) return ["good", `No problem in ${number(inspected)} of ${number(streams)} streams`, scope];
  return reasons.length > 0 ? ["plain", "Queues partly checked", scope] : ["good", "Healthy", scope];
}

/** `at` is the stream whose page is open, if there is one. It is checked even if it is not among the worst. */
export function Health({ status, at }) {
  const all = usePoll("health", CHECK_MS, checkAll);
  const isPartial = all.data?.streams_inspected < all.data?.streams;
  const open = usePoll(at && isPartial ? JSON.stringify(at) : null, 3 * CHECK_MS, () => get("findings", at));
  const problems = [...problemsIn(open.data), ...problemsIn(all.data)];
  const cluster = clusterProblem(status);
  const [tone, text, title] = verdict(all.data, all.error);
  return html`
    <span class="health" role="status" aria-label="Health">
      ${cluster && html`<${Badge} tone=${cluster.tone}>${cluster.text}<//>`}
      ${problems.length > 0 ? html`<${Problems} problems=${problems} />` : !cluster && html`<span class="badge ${tone}" title=${title}>${text}</span>`}
    </span>`;
}
