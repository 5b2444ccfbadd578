// The application: login, navigation, and the cluster status that every page shows.

import { events, get, hasToken, logOut, usePoll } from "./api.js";
import { forgetHistories } from "./chart.js";
import { ClusterPage, loadCluster } from "./cluster.js";
import { GroupPage } from "./group.js";
import { Health } from "./health.js";
import { html, render, useEffect, useLayoutEffect, useState } from "./libraries.js";
import { Login } from "./login.js";
import { StreamPage } from "./stream.js";
import { StreamsPage } from "./streams.js";
import { Name, Notice, link } from "./widgets.js";

const ADMIN_PORT_OFFSET = 20_000;
const STATUS_MS = 1000;
const STATUS_ELSEWHERE_MS = 5000;
/** Every node takes part in a status request, so larger clusters are polled less often. */
const STATUS_MS_PER_NODE = 100;

function useListener(target, name, listener) {
  useEffect(() => {
    target.addEventListener(name, listener);
    return () => target.removeEventListener(name, listener);
  }, []);
}

function useRoute() {
  const [hash, setHash] = useState(location.hash);
  useListener(window, "hashchange", () => setHash(location.hash));
  const [page, query] = hash.slice(2).split(/\?(.*)/);
  return { page, params: Object.fromEntries(new URLSearchParams(query)) };
}

/** The status has no admin ports, so there are links only if this node uses the default one. */
function otherConsoles({ nodes }, own) {
  const adminPort = ({ address }) => Number(address.split(":").at(-1)) + ADMIN_PORT_OFFSET;
  if (!nodes.some((node) => node.name === own && adminPort(node) === Number(location.port))) return null;
  return nodes.filter(({ name, up }) => up && name !== own).slice(0, 3).map((node) => html`
    <a href="${location.protocol}//${node.address.replace(/\d+$/, adminPort(node))}/console/${location.hash}">Open ${node.name}</a>${". "}`);
}

/** The title and the content of a page. Released links name a group as a parameter of its stream's page. */
function resolve(page, params, cluster) {
  const { db = "0", key, group } = params;
  if (page === "cluster" && cluster) return ["Cluster", html`<${ClusterPage} poll=${cluster} />`];
  if (key === undefined || (page !== "stream" && page !== "group")) return ["Streams", html`<${StreamsPage} params=${params} />`];
  const [name, Page] = group === undefined ? [key, StreamPage] : [`${key} / ${group}`, GroupPage];
  return [db === "0" ? name : `${name} (database ${db})`, html`<${Page} key=${JSON.stringify([db, key, group])} params=${params} />`];
}

function Console({ session, onLogout }) {
  const route = useRoute();
  const page = route.page || (session.may_see_cluster ? "cluster" : "streams");
  const [nodeCount, setNodeCount] = useState(0);
  const everyMs = Math.max(page === "cluster" ? STATUS_MS : STATUS_ELSEWHERE_MS, nodeCount * STATUS_MS_PER_NODE);
  // A user who may not see the cluster still learns when the node is gone or the login has ended.
  const cluster = usePoll("cluster", everyMs, session.may_see_cluster ? loadCluster : () => get("session"));
  const status = cluster.data?.status;
  useEffect(() => setNodeCount(status?.nodes.length ?? 0), [status]);
  const unreachable = cluster.error?.code === "unreachable";
  const [heading, content] = resolve(page, route.params, session.may_see_cluster && cluster);
  useLayoutEffect(() => {
    document.title = `${heading} · Weir`;
    scrollTo(0, 0);
    return () => (document.title = "Weir");
  }, [heading]);
  const { db, key } = route.params;
  const tab = (name, title, current) => html`<a href=${link(name)} aria-current=${current ? "page" : null}>${title}</a>`;
  return html`
    <header class="bar">
      <span class="brand"><img src="icon.svg" alt="" /> Weir</span>
      <nav>
        ${session.may_see_cluster && tab("cluster", "Cluster", page === "cluster")}
        ${tab("streams", "Streams", page !== "cluster")}
      </nav>
      ${status && !unreachable && html`<${Health} status=${status} at=${key === undefined ? null : { db, key }} />`}
      <span class="who wide"><${Name} text=${session.user} /> on <${Name} text=${session.node} /></span>
      <button onClick=${onLogout}>${hasToken() ? "Log out" : "Log in"}</button>
    </header>
    <main class=${unreachable ? "stale" : ""}>
      ${unreachable && html`
        <${Notice} tone="bad">
          Node ${session.node} does not respond, so this page is out of date. It keeps trying. Every node serves the console
          on its admin port. ${status && otherConsoles(status, session.node)}
        <//>`}
      ${content}
    </main>`;
}

function App() {
  // Undefined until the server has said whether a login is needed, and null if it is.
  /** @type {State<Reply>} */
  const [session, setSession] = useState();
  const first = usePoll(session === undefined ? "session" : null, STATUS_MS, async () => {
    setSession(await get("session").catch((error) => (error.code === "unauthenticated" ? null : Promise.reject(error))));
  });
  function end() {
    forgetHistories();
    setSession(null);
  }
  useListener(events, "logout", end);
  if (session === null) return html`<${Login} onLogin=${setSession} />`;
  if (session) return html`<${Console} session=${session} onLogout=${() => logOut().then(end)} />`;
  return html`<main>${first.error && html`<${Notice} tone="bad">${first.error.message}<//>`}</main>`;
}

render(html`<${App} />`, /** @type {HTMLElement} */ (document.getElementById("app")));
