// Actions on a stream. Each is shown as a preview, and the confirmation sends the request that the preview returned.

import { post, usePoll } from "./api.js";
import { html, useEffect, useRef, useState } from "./libraries.js";
import { Dialog, Loading, Name, Notice, withCode } from "./widgets.js";

// An action has a `path` in the API, the fixed `target` of its request, and optionally `inputs` with a function that
// turns their values into the `rest` of the request. If those two depend on the server, `load` returns them.
// The first preview waits for the inputs, unless they are `optional`.

export const claim = (target, consumers = []) => {
  const active = consumers.filter(({ name, stuck }) => !stuck && name !== target.consumer);
  const others = active.toSorted((a, b) => a.idle_ms - b.idle_ms).map(({ name }) => name);
  return {
    path: "claim",
    title: "Claim pending entries",
    verb: "Claim",
    harmless: true,
    target,
    inputs: html`
      <label>For consumer <input name="to" required list="consumers" defaultValue=${others[0] ?? ""} autocomplete="off" /></label>
      <datalist id="consumers">${others.map((name) => html`<option value=${name} />`)}</datalist>
      ${!target.ids && html`
        <label>Only if pending for at least (seconds)
          <input name="idle" type="number" required min="0" defaultValue=${(target.min_idle_ms ?? 0) / 1000} />
        </label>`}`,
    rest: ({ to, idle = 0 }) => ({ to, min_idle_ms: 1000 * idle }),
  };
};

export const acknowledge = (target) => ({ path: "ack", title: "Acknowledge pending entries", verb: "Acknowledge", target });

export const cancelJob = (target) => ({ path: "cancel-job", title: "Cancel a job", verb: "Cancel the job", dismiss: "Back", target });

export const runNow = (target) => ({ path: "run-now", title: "Run a delayed job now", verb: "Run now", harmless: true, target });

export const deleteConsumer = (target) => ({ path: "delete-consumer", title: "Delete a consumer", verb: "Delete", target });

export const replay = (target) => ({
  path: "replay",
  title: "Replay dead letters",
  verb: "Replay",
  optional: true,
  harmless: true,
  target,
  inputs: html`
    <label>If the source entry cannot be retried
      <select name="fallback">
        <option value="keep">give a copy to its group alone, or else keep the letter</option>
        <option value="append">append the letter; all groups will see it</option>
      </select>
    </label>`,
  rest: ({ fallback }) => ({ all_groups: fallback === "append" }),
});

export const purge = (target) => ({ path: "purge", title: "Purge dead letters", verb: "Purge", target });

export const setPosition = (target) => ({
  path: "set-position",
  title: "Move a group's position",
  verb: "Move",
  target,
  inputs: html`<label>Deliver the entries after this ID (0 for all, $ for only new ones) <input name="id" required /></label>`,
  rest: ({ id }) => ({ id }),
});

export const trim = (target, stream) => ({
  path: "trim",
  title: "Trim the stream",
  verb: "Trim",
  target,
  inputs: html`
    <label>Keep
      <select name="by">
        <option value="count">this number of the newest entries</option>
        <option value="minutes">the entries of the last minutes</option>
        <option value="id">the entries from this ID on</option>
      </select>
    </label>
    <label>Number of entries, minutes or ID <input name="value" required /></label>`,
  rest({ by, value }) {
    if (by === "id") return { min_id: value };
    if (!/^\d+$/.test(value)) throw new Error("Enter a whole number, without separators or a unit.");
    return by === "count" ? { keep: Number(value) } : { min_id: String(Math.max(0, stream.now_ms - 60_000 * value)) };
  },
});

export function ActionDialog({ action, onChange, onClose }) {
  const poll = usePoll(action.load ? "load" : null, 0, action.load);
  return html`
    <${Dialog} title=${action.title} onClose=${onClose}>
      ${action.load && !poll.data
        ? html`<${Loading} poll=${poll} /><footer><button onClick=${onClose}>Cancel</button></footer>`
        : html`<${ActionForm} action=${{ ...action, ...poll.data }} onChange=${onChange} onClose=${onClose} />`}
    <//>`;
}

const CONTINUE_AFTER_MS = 1000;

function ActionForm({ action, onChange, onClose }) {
  const { target } = action;
  /** @type {State<{ busy?: boolean, error?: Error, outcome?: Reply }>} */
  const [{ busy, error, outcome }, setState] = useState({});
  const form = /** @type {Ref<HTMLFormElement>} */ (useRef());
  async function send(request) {
    setState({ busy: true });
    try {
      setState({ outcome: await post(`actions/${action.path}`, request()) });
    } catch (error) {
      setState({ error });
    }
  }
  // A replay that has run out of room continues for as long as its dialog is open.
  async function proceed() {
    try {
      const step = await post(`actions/${action.path}`, outcome.next);
      const affected = outcome.affected + step.affected;
      setState({ outcome: { ...step, affected, summary: `Dead letters replayed: ${affected.toLocaleString("en-US")}.` } });
    } catch (error) {
      setState({ error });
    }
  }
  useEffect(() => {
    const timer = outcome?.next && setTimeout(() => proceed().then(onChange), CONTINUE_AFTER_MS);
    return () => clearTimeout(timer);
  }, [outcome]);
  const preview = () => send(() => ({ ...target, ...action.rest?.(Object.fromEntries(new FormData(form.current))) }));
  function submit(event) {
    event.preventDefault();
    preview();
  }
  useEffect(() => void ((action.inputs && !action.optional) || preview()), []);
  useEffect(() => void ((outcome || error) && form.current.lastElementChild?.scrollIntoView({ block: "nearest" })), [outcome, error]);
  // A button that is replaced loses the keyboard focus.
  useEffect(() => void (form.current.contains(document.activeElement) || form.current.querySelector("footer")?.querySelector("button")?.focus({ preventScroll: true })), [outcome, error]);
  const subjects = [
    ["Database", String(target.db)],
    ["Stream", target.key],
    ["Source", target.stream],
    ["Group", target.group],
    ["State", target.exhausted ? "exhausted" : target.state],
    ["Consumer", target.consumer],
    ["Key", target.value ?? target.ordering_key],
    ["Task", target.task],
    ["Error", target.error_line],
    ["Error like", target.error_pattern],
    ["Error contains", target.error],
  ];
  return html`
    <form ref=${form} onSubmit=${submit} onInput=${() => setState({})}>
      <dl class="subjects">
        ${subjects.map(([label, name]) => name !== undefined && html`<dt>${label}</dt><dd><${Name} text=${name} /></dd>`)}
      </dl>
      <fieldset disabled=${busy || outcome?.done}>${action.inputs}</fieldset>
      ${error && html`<${Notice} tone="bad">${withCode(error.message)}<//>`}
      ${outcome && html`<${Notice} tone=${outcome.done && !outcome.next ? "good" : "plain"}>${outcome.summary}<//>`}
      ${outcome?.warnings.map((warning) => html`<${Notice} tone="warn">${withCode(warning)}<//>`)}
      <footer>
        <button type="button" onClick=${onClose}>${outcome?.next ? "Stop" : outcome?.done ? "Close" : (action.dismiss ?? "Cancel")}</button>
        ${outcome?.request
          ? html`
            <button key="confirm" type="button" class=${action.harmless ? "primary" : "danger"} onClick=${() => send(() => outcome.request).then(onChange)}>
              ${action.verb}
            </button>`
          : !outcome?.done && html`<button key="preview" class="primary" disabled=${busy}>${busy ? "Working…" : "Preview"}</button>`}
      </footer>
    </form>`;
}
