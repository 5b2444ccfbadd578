/** Parses and checks the values of options. */

import { inspect } from "node:util";
import { isDate } from "node:util/types";

const UNITS_MS = { ms: 1, s: 1000, m: 60_000, min: 60_000, h: 3_600_000, d: 86_400_000 };
const UNITS_BYTES: Record<string, number> = { k: 2 ** 10, m: 2 ** 20, g: 2 ** 30 };
export const DURATION_MS_MAX = 365 * UNITS_MS.d;
export const COUNT_MAX = 1_000_000;
const LABEL_BYTES_MAX = 1000;

type Unit = keyof typeof UNITS_MS;
/** A number with a unit: "250ms", "30s", "5m", "1.5h" or "7d". */
export type Duration = `${number}${Unit}`;
/** A count per duration, such as "10/1s". */
export type Rate = `${number}/${Duration | Unit}` | "off";
/** A number with a unit, such as "500mb". */
export type Size = `${number}${"kb" | "mb" | "gb"}`;

const isUnit = (text: string): text is Unit => Object.hasOwn(UNITS_MS, text);

export function milliseconds(option: string, value: unknown, least = 0): number {
  const [, number, unit = ""] = /^(\d+(?:\.\d+)?) ?([a-z]+)$/.exec(String(value).trim()) ?? [];
  if (!isUnit(unit)) {
    throw new RangeError(
      `${option} needs a number and a unit (ms, s, m, h or d), such as "30s"; got ${inspect(value)}`,
    );
  }
  const result = Number(number) * UNITS_MS[unit];
  if (result < least || result > DURATION_MS_MAX) {
    throw new RangeError(`${option} must be from ${least}ms to 365d; got ${inspect(value)}`);
  }
  return Math.round(result);
}

/** Returns the option IN or AT, and the milliseconds from now. */
export function dueTime(delay: Duration | Date): [words: [string, number], waitMs: number] {
  const waitMs = isDate(delay) ? Math.max(delay.getTime() - Date.now(), 0) : milliseconds("delay", delay);
  if (Number.isNaN(waitMs)) throw new RangeError("delay is an invalid Date");
  return [isDate(delay) ? ["AT", Math.max(delay.getTime(), 1)] : ["IN", waitMs], waitMs];
}

/** The inverse of `milliseconds`, in the largest unit that gives a whole number. */
export function duration(ms: number): Duration {
  const unit = (["d", "h", "m", "s"] as const).find((each) => ms % UNITS_MS[each] === 0) ?? "ms";
  return `${ms / UNITS_MS[unit]}${unit}`;
}

export function size(option: string, value: unknown): number {
  const [, number, unit = ""] = /^(\d+(?:\.\d+)?) ?([kmg])i?b$/.exec(String(value).trim().toLowerCase()) ?? [];
  const bytes = Math.round(Number(number) * (UNITS_BYTES[unit] ?? 0));
  if (bytes > 0) return bytes;
  throw new RangeError(
    `${option} needs a positive number and a unit (kb, mb or gb), such as "500mb"; got ${inspect(value)}`,
  );
}

/** Returns the count and the window in milliseconds. */
export function rate(option: string, value: Rate): number[] {
  if (value === "off") return [0, 0];
  const [, count, window] = /^([1-9]\d*) ?\/ ?(.+)$/.exec(String(value).trim()) ?? [];
  if (!window) {
    throw new RangeError(`${option} must be a count per duration, such as "10/1s", or "off"; got ${inspect(value)}`);
  }
  return [Number(count), milliseconds(option, isUnit(window) ? `1${window}` : window, 1)];
}

export function integer(option: string, value: number, most: number): number {
  if (Number.isInteger(value) && value >= 1 && value <= most) return value;
  throw new RangeError(`${option} must be an integer from 1 to ${most}; got ${inspect(value)}`);
}

export function flag(option: string, value: boolean): boolean {
  if (typeof value === "boolean") return value;
  throw new TypeError(`${option} must be true or false; got ${inspect(value)}`);
}

export function label(option: string, value: string | number): string {
  if (typeof value !== "string" && !Number.isSafeInteger(value)) {
    throw new TypeError(`${option} must be a string or a safe integer; got ${inspect(value)}`);
  }
  const bytes = Buffer.byteLength(String(value));
  if (bytes < 1 || bytes > LABEL_BYTES_MAX) throw new RangeError(`${option} must have 1 to ${LABEL_BYTES_MAX} bytes`);
  return String(value);
}

export function checkNames<T extends object>(options: T, known: readonly (keyof T & string)[]): void {
  if (typeof options !== "object" || !options)
    throw new TypeError(`options must be an object; got ${inspect(options)}`);
  for (const name of Object.keys(options) as (keyof T & string)[]) {
    if (!known.includes(name))
      throw new TypeError(`unknown option ${inspect(name)}; the options are ${known.join(", ")}`);
  }
}
