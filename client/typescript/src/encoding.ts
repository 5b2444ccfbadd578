/** Encodes a job's JSON. A value that JSON would change is refused, or causes a warning if a release accepted it. */

import { isDate } from "node:util/types";
import type { Logger } from "./log.js";

const REFUSED = [Map, Set, Promise, Error, RegExp, ArrayBuffer, Uint8Array, Blob, FormData, Headers, URLSearchParams];
/** Keys that differ from job to job would otherwise give endless new paths. */
const WARNINGS_PER_KIND_MAX = 20;
/** Deeper values may be circular. */
const PLAIN_DEPTH_MAX = 8;

const warned = new Map<string, Set<string>>();

/** The data of tasks whose schema can turn a string into a Date again. */
export const readBySchema = new WeakSet<object>();

type Holder = Record<string, unknown>;

export function encodeData(queue: string, data: unknown, log: Logger, part = "data"): string {
  if (isPlainJson(data, PLAIN_DEPTH_MAX)) return JSON.stringify(data);
  // The steps from the root to the current value.
  const holders: Holder[] = [];
  const keys: string[] = [];
  const encoded = JSON.stringify(data, function (this: Holder, key: string, value: unknown) {
    const losesDate = typeof value === "string" && isDate(this[key]) && !readBySchema.has(data as object);
    if ((typeof value === "string" && !losesDate) || typeof value === "boolean" || Number.isFinite(value)) return value;
    const depth = holders.lastIndexOf(this);
    if (depth >= 0) holders.length = keys.length = depth;
    holders.push(this);
    keys.push(keys.length === 0 ? part : key);
    const refused = refusal(value);
    if (refused)
      throw new TypeError(`a job's ${part} must be JSON, which has no ${refused}, at ${path(holders, keys)}`);
    const change = losesDate ? describeDate(part) : describeChange(this, key, value);
    if (change) warnOnce(`${queue}: ${path(holders, keys)}`, change, log);
    return value;
  }) as string | undefined;
  if (encoded === undefined) throw new TypeError(`a job's ${part} must be JSON, not ${typeof data}`);
  return encoded;
}

/** Whether JSON certainly keeps a value as it is. This is much faster than a replacer. */
function isPlainJson(value: unknown, depth: number): boolean {
  if (typeof value !== "object")
    return typeof value === "string" || typeof value === "boolean" || Number.isFinite(value);
  if (value === null) return true;
  if (depth === 0 || (value as Holder).toJSON !== undefined) return false;
  if (!Array.isArray(value) && Object.getPrototypeOf(value) !== Object.prototype) return false;
  for (const item of Array.isArray(value) ? value : Object.values(value))
    if (!isPlainJson(item, depth - 1)) return false;
  return true;
}

function refusal(value: unknown): string | undefined {
  if (typeof value === "object") return REFUSED.find((kind) => value instanceof kind)?.name;
  if (typeof value === "bigint") return "BigInt";
  return typeof value === "number" ? String(value) : undefined;
}

/** A schema reads only a job's data, not its progress or result. */
function describeDate(part: string): string {
  const change = "is a Date, which arrives as a string; use toISOString()";
  return part === "data" ? `${change}, or a task's schema` : change;
}

/** `value` is the result of `toJSON`, if the original has that method. */
function describeChange(holder: Holder, key: string, value: unknown): string | undefined {
  if (value === undefined) return Array.isArray(holder) ? "is undefined, which arrives as null; use null" : undefined;
  if (value === null) return isDate(holder[key]) ? "is an invalid Date, which arrives as null" : undefined;
  if (typeof value !== "object") return `is a ${typeof value}, which does not arrive; leave it out`;
  if (Array.isArray(value)) return undefined;
  const prototype = Object.getPrototypeOf(value) as object | null;
  // Under Jest, plain objects come from several realms, each with its own Object.prototype.
  if (!prototype || !Object.getPrototypeOf(prototype)) {
    const isBuffer = (value as Holder).type === "Buffer" && Buffer.isBuffer(holder[key]);
    return isBuffer ? 'is a Buffer, which arrives as a plain object; use toString("base64")' : undefined;
  }
  // An instance of the program's own class arrives with its public fields.
  const tag = Object.prototype.toString.call(value).slice("[object ".length, -1);
  if (tag === "Object" && Object.keys(value).length > 0) return undefined;
  const name = tag === "Object" ? prototype.constructor?.name : tag;
  return `is of type ${name}, which JSON cannot restore; use an array, a string or a plain object`;
}

/** `[*]` stands for any index. */
function path(holders: Holder[], keys: string[]): string {
  const steps = keys.map((key, depth) => {
    if (depth === 0) return key;
    if (Array.isArray(holders[depth])) return "[*]";
    return /^[a-z_$][\w$]{0,99}$/i.test(key) ? `.${key}` : `[${JSON.stringify(key.slice(0, 100))}]`;
  });
  return steps.join("");
}

function warnOnce(place: string, change: string, log: Logger): void {
  const places = warned.get(change) ?? new Set<string>();
  if (places.has(place) || places.size >= WARNINGS_PER_KIND_MAX) return;
  warned.set(change, places.add(place));
  log.warn(`${place} ${change}`);
}
