// The actions that repair a group or change its settings. `actions.js` describes their form, and has their dialog.

import { get } from "./api.js";
import { html } from "./libraries.js";
import { Notice } from "./widgets.js";

const EXAMPLES = { DURATION: "30s or 7d", "DURATION,...": "1s,10s", SIZE: "50gb", "N/DURATION": "100/1s", "FIELD=VALUE,...": "type=email,sms:*" };

export const giveBack = (target) => ({
  path: "give-back",
  title: "Give entries back to the group",
  verb: "Give back",
  harmless: true,
  target,
  async load() {
    const { policy } = await get("policy", { db: target.db, key: target.key, group: target.group });
    return policy ? {} : {
      inputs: html`
        <${Notice} tone="plain">This group has no policy. It needs one, or workers that read only new entries would never receive these.<//>
        <label>From now on, retry an unacknowledged entry after (seconds)
          <input name="seconds" type="number" required min="1" max="31536000" defaultValue="300" />
          <span class="hint">Choose more than the slowest batch of jobs takes.</span>
        </label>`,
      rest: ({ seconds }) => ({ ack_wait_ms: 1000 * seconds }),
    };
  },
});

export const retryNow = (target) => ({ ...giveBack(target), title: "Retry jobs now", verb: "Retry now" });

function settingInput({ name, value, form, help }) {
  const [other, usual] = form.split("|");
  return html`
    <label>${name}
      ${usual
        ? html`<select name=${name}><option value="">${usual}</option><option value=${other} selected=${value === other}>${other}</option></select>`
        : html`<input name=${name} defaultValue=${value} autocomplete="off" />`}
      <span class="hint">${help}${EXAMPLES[form] && `, such as ${EXAMPLES[form]}`}</span>
    </label>`;
}

/** Sends only the edited settings, so that it does not undo another operator's change. */
const editSettings = (path, title) => (target) => ({
  path,
  title,
  verb: "Save",
  harmless: path === "policy",
  target,
  async load() {
    const { settings } = await get("settings", target);
    const edited = (form) => settings.filter(({ name, value }) => form[name] !== value).map(({ name }) => [name, form[name]]);
    return {
      inputs: html`<div class="settings">${settings.map(settingInput)}</div><span class="hint">An empty setting is off, or has its default.</span>`,
      rest: (form) => ({ settings: Object.fromEntries(edited(form)) }),
    };
  },
});

export const editPolicy = editSettings("policy", "Edit the policy");

export const editRetention = editSettings("retention", "Edit the retention");

export const removePolicy = (target) => ({ path: "policy", title: "Remove the policy", verb: "Remove", target, rest: () => ({ reset: true }) });

const keyInput = html`<label>Key <input name="value" required autocomplete="off" /></label>`;

/** `target.value` names one key of the group. With `asksForKey`, the operator does. */
export const pause = (target, asksForKey) => ({
  path: "pause",
  title: "Pause deliveries",
  verb: "Pause",
  harmless: true,
  target,
  inputs: html`
    ${asksForKey && keyInput}
    <label>For how long <input name="duration" autocomplete="off" /><span class="hint">Such as 10m. If empty, until you resume.</span></label>`,
  rest: (form) => ({ ...form, duration: form.duration.trim() || undefined }),
});

export const resume = (target, asksForKey) => ({
  path: "resume",
  title: "Resume deliveries",
  verb: "Resume",
  harmless: true,
  target,
  inputs: asksForKey && keyInput,
  rest: (form) => form,
});

export const publish = (target) => ({
  path: "publish",
  title: "Publish an entry",
  verb: "Publish",
  harmless: true,
  target,
  inputs: html`
    <label>Fields
      <textarea name="fields" required rows="5" spellcheck=${false} />
      <span class="hint">One field=value per line, such as data={"order": 4711}</span>
    </label>
    <label>Backslashes
      <select name="backslashes">
        <option value="raw">are stored as typed</option>
        <option value="escapes">start escapes: \\xNN is a byte, and \\\\ a backslash</option>
      </select>
    </label>`,
  rest({ fields, backslashes }) {
    const escaped = backslashes === "raw" ? fields.replaceAll("\\", "\\\\") : fields;
    return { fields: escaped.split(/\r?\n/).filter((line) => line.trim()) };
  },
});

export const cancelTimer = (target) => ({
  path: "cancel-timer",
  title: "Cancel a timer",
  verb: "Cancel the timer",
  target,
  ...(target.token === undefined && {
    inputs: html`<label>Token <input name="token" required autocomplete="off" /></label>`,
    rest: (form) => form,
  }),
});
