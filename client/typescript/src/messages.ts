/** The protocol between a worker and its child processes. The member `weir` tells its messages from the program's. */

import type { Taken } from "./execution.js";
import type { Notes } from "./notes.js";
import type { Definition } from "./options.js";
import type { Result } from "./result.js";
import { shared } from "./shared.js";
import type { Command } from "./socket.js";

export const ASSIGNMENT_VARIABLE = "WEIR_QUEUE_CHILD";
/** Set if `node:cluster` has started the parent. */
export const CLUSTER_VARIABLE = "WEIR_QUEUE_CHILD_OF_CLUSTER";
/** The parent holds the other end of this pipe, and never writes to it. */
export const LIFELINE_FD = 4;

export type Request =
  | { weir: "run"; taken: Taken; isLast: boolean; trace: Record<string, string> }
  | { weir: "cancel"; reason: string }
  | { weir: "stop" };

export type Report =
  | { weir: "ready" | "started" }
  | { weir: "dying"; error: string }
  | { weir: "progress"; progress: string | undefined }
  | { weir: "ended"; result: Result; writes: Command[]; notes: Notes; residentBytes: number; stopRequested: boolean };

/** Identifies a worker in both processes. Queues on different servers can have the same name. */
export function assignmentOf(definition: Definition): string {
  const namesakes = [...shared.definitions].filter(({ title }) => title === definition.title);
  return JSON.stringify([definition.title, namesakes.indexOf(definition)]);
}
