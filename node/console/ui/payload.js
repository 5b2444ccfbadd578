// The fields of an entry, a job, a timer or a dead letter: in one line, in a table cell, and in full.

import { download } from "./api.js";
import { bytes, number } from "./format.js";
import { formatJson, isJson } from "./json.js";
import { html, useState } from "./libraries.js";
import { Badge, Copy, Failure, Name } from "./widgets.js";

/** A longer value gets a box of its own. */
const INLINE_CHARS_MAX = 80;

const isComplete = (field) => field.encoding === "text" && !field.truncated;

const text = ({ encoding, value, truncated }) => `${encoding === "hex" ? value.replace(/..(?!$)/g, "$& ") : value}${truncated ? "…" : ""}`;

const Size = ({ field }) => !isComplete(field) && html`<${Badge} tone="plain">${field.encoding === "hex" ? "binary, " : ""}${bytes(field.bytes)}<//>`;

const omitted = ({ field_count: count, fields }) => count > fields.length && html`<i>and ${number(count - fields.length)} more</i>`;

export const Fields = ({ entry }) => html`
  <div class="fields">
    ${entry.fields.map((field) => html`
      <span class="field"><${Name} text=${field.name} /><${Size} field=${field} /><bdi class="value">${text(field)}</bdi></span>`)}
    ${omitted(entry)}
  </div>`;

/** The worker libraries store a job as `data` with an optional `name`. Other entries show all their fields. */
export function Excerpt({ entry: { fields } }) {
  if (!fields) return html`<div class="line hint">Replayed, or no longer in the stream</div>`;
  const [name, data] = ["name", "data"].map((wanted) => fields.find((field) => field.name === wanted));
  return html`
    <div class="line value">
      ${data
        ? html`${name && html`<b><bdi>${text(name)}</bdi> </b>`}<bdi>${text(data)}</bdi>`
        : fields.map((field) => html`<bdi class="hint">${field.name}=</bdi><bdi>${text(field)}</bdi>${" "}`)}
    </div>`;
}

/** `source` names the stream entry from which values are downloaded, if there is one. */
export function Payload({ entry, source }) {
  const [error, setError] = useState();
  const save = (field) => download({ ...source, field }, `${source.id}-${field}.bin`).catch(setError);
  function show(field, position) {
    const json = isComplete(field) && isJson(field.value);
    const isInline = !json && field.value.length <= INLINE_CHARS_MAX && !field.value.includes("\n");
    return html`
      <div class="detail">
        <header>
          <${Name} text=${field.name} /><${Size} field=${field} />
          <bdi class="value">${isInline && text(field)}</bdi>
          ${source && !(isInline && isComplete(field)) && html`<button aria-label="Download ${field.name}" onClick=${() => save(position)}>Download</button>`}
          ${isComplete(field) && html`<${Copy} text=${field.value} what=${field.name} />`}
        </header>
        ${!isInline && html`<pre tabindex="0">${json ? formatJson(field.value) : text(field)}</pre>`}
      </div>`;
  }
  return html`${entry.fields.map(show)}${omitted(entry)}<${Failure} error=${error} />`;
}
