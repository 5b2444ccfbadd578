/**
 * Marks the error of a job whose task has no attempts left. The Python library uses the same format.
 *
 * Below format level 10, a worker enforces a task's limit with FATAL, which records the reason `fatal`.
 */

/** The server keeps 1,024 bytes of an error, and the mark must be among them. */
const HEADLINE_CHARS_MAX = 300;
const MARKED = /^[^\n]* \(the task has used \d+ of \d+ attempts\)(\n|$)/;

export function markExhausted(error: string, used: number, allowed: number): string {
  const mark = `(the task has used ${used} of ${allowed} attempts)`;
  return error.replace(/^[^\n]*/, (headline) => `${headline.slice(0, HEADLINE_CHARS_MAX)} ${mark}`);
}

/** Returns the reason that the job would have at the group's limit. */
export function reasonOf(stored: string, error = ""): string {
  if (stored !== "fatal" || !MARKED.test(error)) return stored;
  return error.startsWith("LeaseExpired:") ? "ack-timeout" : "nack";
}
