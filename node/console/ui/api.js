// Calls to the JSON API, the login token, and polling.

import { useEffect, useRef, useState } from "./libraries.js";

// Unlike a cookie, local storage is never sent implicitly and is not shared with other ports of the host.
const TOKEN = "weir-token";
const TIMEOUT_MS = 35_000;
/** Polling pauses for this multiple of the server's work, which keeps it under 1% of a core. */
const PAUSE_PER_COST = 100;

/** An estimate of the server's work to read entries, in microseconds. It slows the polling of long searches and large entries. */
export const readCost = (entries, bytes) => 10 * entries + (3 * bytes) / 1024;

/** Dispatches "logout" when the server rejects the token. */
export const events = new EventTarget();

export const hasToken = () => localStorage.getItem(TOKEN) !== null;

export const queryString = (params) =>
  new URLSearchParams(Object.entries(params).filter(([, value]) => value != null)).toString();

async function send(method, path, body) {
  /** @type {Record<string, string>} */
  const headers = {};
  if (hasToken()) headers.authorization = `Bearer ${localStorage.getItem(TOKEN)}`;
  if (body) headers["content-type"] = "application/json";
  /** @type {RequestInit} */
  const options = { method, headers, body: body && JSON.stringify(body), credentials: "omit" };
  const response = await fetch(`../api/v1/${path}`, { ...options, signal: AbortSignal.timeout(TIMEOUT_MS) }).catch(() => {
    const outcome = body?.confirm ? " The action may have been applied; check before you repeat it." : "";
    throw Object.assign(new Error(`This node does not respond.${outcome}`), { code: "unreachable" });
  });
  if (response.ok) return response;
  const failure = await response.json().catch(() => ({ error: `The server replied with status ${response.status}.` }));
  if (response.status === 401 && !body?.password) {
    localStorage.removeItem(TOKEN);
    if (path !== "session") events.dispatchEvent(new Event("logout"));
  }
  throw Object.assign(new Error(failure.error), { code: failure.code });
}

export const get = async (path, params) => (await send("GET", params ? `${path}?${queryString(params)}` : path)).json();

export const post = async (path, body) => (await send("POST", path, body)).json();

export async function logIn(user, password) {
  const session = await post("session", { user, password });
  localStorage.setItem(TOKEN, session.token);
  return session;
}

export async function logOut() {
  await send("DELETE", "session").catch(() => {});
  localStorage.removeItem(TOKEN);
}

export async function download(params, fileName) {
  const url = URL.createObjectURL(await (await send("GET", `value?${queryString(params)}`)).blob());
  Object.assign(document.createElement("a"), { href: url, download: fileName }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}

/**
 * Calls `load(previous)` now and then every `everyMs` (never again for 0), while the tab is visible.
 * Starts over when `key` changes, and does nothing for a null key. Reloads at once when `version` changes.
 * During a reload and after an error, the last data stays.
 */
export function usePoll(key, everyMs, load, version) {
  /** @type {State<{ key?: unknown, data?: Reply, error?: Error & { code?: string } }>} */
  const [state, setState] = useState({});
  const [round, setRound] = useState(0);
  const latest = /** @type {Ref<{ load: (previous: Reply) => Promise<Reply>, data: Reply }>} */ (useRef());
  latest.current = { load, data: state.key === key ? state.data : undefined };
  useEffect(() => {
    if (key === null) return;
    let stopped = false;
    let timer;
    async function poll() {
      let pauseMs = everyMs;
      if (!document.hidden || !everyMs) {
        const previous = latest.current.data;
        const result = await latest.current.load(previous).then((data) => ({ data }), (error) => ({ data: previous, error }));
        if (stopped) return;
        setState({ key, ...result });
        pauseMs = Math.max(everyMs, ((result.data?.cost_us ?? 0) / 1000) * PAUSE_PER_COST);
      }
      if (everyMs) timer = setTimeout(poll, pauseMs);
    }
    poll();
    return () => {
      stopped = true;
      clearTimeout(timer);
    };
  }, [key, everyMs, round, version]);
  return { ...(state.key === key && state), refresh: () => setRound((count) => count + 1) };
}
