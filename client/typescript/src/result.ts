/** How an attempt ends. */

import { inspect } from "node:util";
import { isNativeError } from "node:util/types";
import { Fatal, RetryAfter } from "./job.js";

const HEADLINE_CHARS_MAX = 300;

export interface Result {
  action: "DONE" | "FAIL" | "FATAL" | "SILENT" | "UNSTARTED";
  error?: string;
  delayMs?: number;
  /** The size of the batch, if that has failed as a whole. */
  together?: number;
  /** The task's own limit. */
  attempts?: number;
  /** A task that this worker lacks. The server then chooses the delay. */
  task?: string;
}

/** Returns the result without the options of format level 10, or undefined if it has none. */
export function belowLevel10({ together = 1, attempts, task, ...plain }: Result): Result | undefined {
  return together > 1 || attempts !== undefined || task !== undefined ? plain : undefined;
}

export const DONE: Result = { action: "DONE" };
export const RETURNED: Result = { action: "SILENT" };
/** A job that goes back without having had a slot. It is no attempt, so nothing reports it. */
export const UNSTARTED: Result = { action: "UNSTARTED" };
export const CANCELLED: Result = { action: "SILENT", error: "Cancelled: the job was cancelled while it ran" };
export const OUTCOMES = {
  DONE: "done",
  FAIL: "failed",
  FATAL: "failed",
  SILENT: "returned",
  UNSTARTED: "returned",
} as const;

export const failure = (error: string): Result => ({ action: "FAIL", error });

export function resultOf(error: unknown): Result {
  if (error instanceof RetryAfter) return { action: "SILENT", error: describe(error), delayMs: error.delayMs };
  return { action: error instanceof Fatal ? "FATAL" : "FAIL", error: describe(error) };
}

/** Under Jest, Node's own errors come from another realm. */
export const isError = (value: unknown): value is Error => value instanceof Error || isNativeError(value);

/** Returns a headline, the cause and the stack. The server cuts off the end of a long text. */
export function describe(error: unknown): string {
  const headline = (value: unknown): string =>
    (isError(value) ? `${value.name}: ${value.message}` : inspect(value)).slice(0, HEADLINE_CHARS_MAX);
  if (!isError(error)) return headline(error);
  const cause = error.cause === undefined ? [] : [`Caused by ${headline(error.cause)}`];
  const frames = String(error.stack).match(/^ {4}at .{0,300}/gm) ?? [];
  return [headline(error), ...cause, ...frames.slice(0, 20)].join("\n");
}
