// Small components that the pages share, and links between pages.

import { queryString } from "./api.js";
import { idTime } from "./format.js";
import { html, useLayoutEffect, useRef } from "./libraries.js";

/** A longer name is cut on screen. */
const NAME_CHARS_MAX = 300;

export const link = (page, params = {}) => `#/${page}?${queryString(params)}`;

/** A key, group, consumer or node name. `bdi` keeps right-to-left text from reordering its surroundings. */
export function Name({ text }) {
  const shown = text.length > NAME_CHARS_MAX ? `${text.slice(0, NAME_CHARS_MAX)}…` : text;
  return html`<bdi class="name" title=${shown}>${shown === "" ? html`<i>(empty)</i>` : shown}</bdi>`;
}

/** The server cuts very long names. Such a name could mean something else, so it links nowhere. */
export const NameLink = ({ text, cut, href }) => (cut ? html`<${Name} text=${text} />` : html`<a href=${href}><${Name} text=${text} /></a>`);

/** An entry ID with its time. With `open`, it is a link to the entry. */
export const Id = ({ id, open }) => html`
  ${open ? html`<button class="link" onClick=${() => open(id)}>${id}</button>` : id}<time>${idTime(id)}</time>`;

export const Badge = ({ tone, children }) => html`<span class="badge ${tone}">${children}</span>`;

export const Notice = ({ tone, children }) =>
  html`<div class="notice ${tone}" role=${tone === "bad" ? "alert" : "status"}>${children}</div>`;

/** The application reports an unreachable node once, at the top of the page. */
export const Failure = ({ error }) => error && error.code !== "unreachable" && html`<${Notice} tone="bad">${error.message}<//>`;

export const Loading = ({ poll }) => (poll.error ? html`<${Failure} error=${poll.error} />` : html`<p class="empty">Loading…</p>`);

export const Card = ({ title, tools, children }) => html`
  <section class="card" aria-label=${title}>
    <header><h2>${title}</h2><div class="tools">${tools}</div></header>
    ${children}
  </section>`;

export const Tiles = ({ tiles }) => html`
  <dl class="tiles">${tiles.map(([label, value]) => html`<div><dt>${label}</dt><dd>${value}</dd></div>`)}</dl>`;

export const Meter = ({ fraction, children }) => html`
  <div class="usage">
    <span>${children}</span>
    <div class="meter"><div class=${fraction > 0.9 ? "bad" : fraction > 0.75 ? "warn" : ""} style=${{ width: `${100 * fraction}%` }} /></div>
  </div>`;

/** A column is `{ title, cell(row), kind }`. `kind` holds CSS classes: `num` aligns right, `wide` hides on narrow screens. */
export function Table({ columns, rows, rowKey, rowClass = () => "", empty }) {
  if (rows.length === 0) return html`<p class="empty">${empty}</p>`;
  return html`
    <div class="scroll">
      <table>
        <thead><tr>${columns.map((column) => html`<th class=${column.kind} aria-sort=${column.sorted}>${column.title}</th>`)}</tr></thead>
        <tbody>
          ${rows.map((row) => html`
            <tr key=${rowKey(row)} class=${rowClass(row)}>
              ${columns.map((column) => html`<td class=${column.kind}>${column.cell(row)}</td>`)}
            </tr>`)}
        </tbody>
      </table>
    </div>`;
}

export function Dialog({ title, onClose, children }) {
  const element = useRef();
  useLayoutEffect(() => element.current.showModal(), []);
  return html`<dialog ref=${element} aria-label=${title} onClose=${onClose}><h2>${title}</h2>${children}</dialog>`;
}
