/**
 * The idle sockets of all queues in the process. No queue owns a socket between requests, so a queue that is never
 * closed leaves none behind.
 */

// A test runner may replace the global timers.
import { clearTimeout, setTimeout } from "node:timers";
import type { Socket } from "./socket.js";

/** This many sockets stay open between occasional requests. The others that a burst has opened close soon after it. */
const KEPT_SOCKETS = 8;
const KEPT_MS = 60_000;
const SURPLUS_MS = 2000;

interface Idle {
  socket: Socket;
  /** Sockets with equal endpoints are interchangeable. */
  endpoint: string;
  lastUser: symbol;
  expiry: NodeJS.Timeout;
}

const idle: Idle[] = [];

export function take(endpoint: string): Socket | undefined {
  const found = idle.findLast((each) => each.endpoint === endpoint && each.socket.isReady);
  return found && remove(found);
}

export function put(socket: Socket, endpoint: string, lastUser: symbol): void {
  const keepMs = idle.length < KEPT_SOCKETS ? KEPT_MS : SURPLUS_MS;
  const entry: Idle = { socket, endpoint, lastUser, expiry: setTimeout(() => remove(entry).close(), keepMs).unref() };
  idle.push(entry);
}

export function close(matches: (each: Idle) => boolean): void {
  for (const each of idle.filter(matches)) remove(each).close();
}

function remove(entry: Idle): Socket {
  clearTimeout(entry.expiry);
  idle.splice(idle.lastIndexOf(entry), 1);
  return entry.socket;
}
