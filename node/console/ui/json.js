// Indents and colours JSON. It works on the text, because parsing would round large numbers and drop repeated names.

import { html } from "./libraries.js";

const TOKEN = /"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:]+/g;
/** Deeper levels are not indented further. */
const DEPTH_MAX = 20;

/** Whether the text is a JSON object or array. */
export function isJson(text) {
  try {
    return JSON.parse(text) instanceof Object;
  } catch {
    return false;
  }
}

export function formatJson(text) {
  const tokens = text.match(TOKEN);
  let depth = 0;
  function newLine(step) {
    depth += step;
    return `\n${"  ".repeat(Math.min(depth, DEPTH_MAX))}`;
  }
  return tokens.map((token, at) => {
    if (token === "{" || token === "[") return token + newLine(1);
    if (token === "}" || token === "]") return newLine(-1) + token;
    if (token === ",") return token + newLine(0);
    if (token === ":") return ": ";
    const kind = tokens[at + 1] === ":" ? "name" : token.startsWith('"') ? "string" : "literal";
    return html`<span class="json-${kind}">${token}</span>`;
  });
}
