/** What differs in a process that `node:cluster` has started. */

import cluster from "node:cluster";
import { subscribe } from "node:diagnostics_channel";
import type { Server } from "node:net";

/** The primary process holds their sockets, so they are not among the handles of this one. */
const servers = new Set<Server>();

if (cluster.isWorker) {
  subscribe("tracing:net.server.listen:asyncEnd", (message) => {
    const { server } = message as { server: Server };
    servers.add(server.once("close", () => servers.delete(server)));
  });
}

export function hasClusterServer(): boolean {
  return servers.values().some((server) => server.listening);
}

/** The channel to the primary would keep the process alive for good. Returns whether there is one. */
export function releasePrimary(): boolean {
  if (!cluster.isWorker || !process.channel) return false;
  process.channel.unref();
  return true;
}
