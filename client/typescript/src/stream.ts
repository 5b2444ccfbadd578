/** The operations on a queue's stream, which the queue and its workers share. */

import { randomBytes } from "node:crypto";
import { asMap, Connection } from "./connection.js";
import { DefaultGroup } from "./default-group.js";
import { ServerError } from "./errors.js";
import type { Logger } from "./log.js";
import { Schedules } from "./schedules.js";
import { CANCEL, MANAGE, once, SETUP, SETUP_WHEN_FULL } from "./scripts.js";
import type { Argument, Command } from "./socket.js";
import { label } from "./units.js";
import { parseUrl } from "./url.js";

const NO_OVERLAP =
  'ERR overlap: "skip" needs Weir 0.1.4 on all nodes, and `weir upgrade finalize`; the schedule was not saved';

/** The jobs of one group. `scheduled` and `dead` cover the whole queue. */
export interface Counts {
  waiting: number;
  running: number;
  retrying: number;
  /** Delayed and recurring jobs, and those that wait for other jobs. */
  scheduled: number;
  dead: number;
}

export interface Policy {
  /** The number of retries. Without any, there are no suspects either. */
  waiting?: number;
  ackwait: number;
  maxdeliver: number;
}

export class Stream {
  readonly name: string;
  readonly connection: Connection;
  readonly schedules: Schedules;
  readonly defaultGroup: DefaultGroup;
  readonly #prefix: string;
  readonly #groups = new Map<string, Record<string, string[]>>();
  isPrepared = false;
  /** The connection's turn and the time when records were last known to come from the primary. */
  primaryCheck = { turn: -1, at: 0 };

  constructor(
    url: string,
    name: string,
    readonly timeoutMs: number,
    readonly log: Logger,
  ) {
    const parsed = parseUrl(url);
    this.name = label("the queue's name", name);
    const hasTag = /^[^{]*\{[^}]+\}/.test(this.name);
    if (!hasTag && this.name.includes("}")) {
      throw new RangeError('braces in the name of a queue must enclose a hash tag, as in "{shop}:orders"');
    }
    this.#prefix = hasTag ? this.name : `{${this.name}}`;
    this.connection = new Connection(parsed, this.name, log);
    this.defaultGroup = new DefaultGroup(this.name, log);
    this.schedules = new Schedules(url, this);
  }

  call(...commands: Command[]): Promise<unknown[]> {
    return this.connection.call(commands, this.timeoutMs);
  }

  async prepare(): Promise<void> {
    if (!this.isPrepared) await this.readGroups();
  }

  /** Updates `defaultGroup`. This also prepares the stream. */
  async readGroups(): Promise<void> {
    const reply = await this.#setUp(SETUP, this.name);
    const pairs = reply.flatMap((group, at) => (at % 2 ? [] : [[group, reply[at + 1]] as [string, string[]]]));
    this.defaultGroup.learn(new Map(pairs));
  }

  /** Creates or updates a group, and returns the policy that is in force. */
  async prepareGroup(group: string, policy: Record<string, string[]>): Promise<Policy> {
    if (this.#groups.size === 0) await this.schedules.check();
    this.#groups.set(group, policy);
    const words = [`${this.name}/${group}`, group, JSON.stringify(policy)] as const;
    const retryAs = (mode: string) => (error: unknown) => {
      if (!(error instanceof ServerError && error.code === "OOM")) throw error;
      return this.#setUp(SETUP_WHEN_FULL, ...words, mode);
    };
    return asMap(
      await this.#setUp(SETUP, ...words)
        .catch(retryAs("memory-full"))
        .catch(retryAs("disk-full")),
    );
  }

  /** Recreates all groups at once, so that a busy one misses no job. */
  async restoreGroups(): Promise<void> {
    for (const [group, policy] of this.#groups) await this.prepareGroup(group, policy);
  }

  async #setUp(script: string, title: string, ...words: string[]): Promise<unknown[]> {
    // The second command makes this a transaction. For a user without MULTI, commits would run unguarded.
    const keys = [this.name, `${this.#prefix}:dead`, `${this.#prefix}:options`];
    const [reply] = await this.call(["EVAL", script, keys.length, ...keys, ...words], ["EXISTS", this.name]);
    const [pairs, warnings] = reply as [unknown[] | null, string[]];
    for (const warning of warnings) this.log.warn(`${title}: ${warning}`);
    this.isPrepared = true;
    return pairs ?? [];
  }

  async schedule(command: Command): Promise<void> {
    const token = String(command[3]);
    const id = token.slice("schedule:".length);
    this.schedules.declare(id);
    await this.prepare();
    try {
      await this.call(command);
    } catch (error) {
      if (!(error instanceof ServerError)) throw error;
      if (command[5] === "NOOVERLAP" && /^ERR syntax error| needs format level /.test(error.message)) {
        throw new ServerError(NO_OVERLAP, { cause: error });
      }
      if (error.code !== "OOM") throw error;
      // A program that declares its schedules at each start must be able to drain a full server.
      for await (const each of this.schedules.search()) {
        if (each.id === id) return this.log.warn(`${this.name}: keeping '${token}' unchanged: ${error.message}`);
      }
      throw error;
    }
  }

  async cancel(kind: "job" | "schedule", id: string | number): Promise<boolean> {
    const timerId = label("id", id);
    if (kind === "schedule") this.schedules.withdraw(timerId);
    try {
      await this.change(CANCEL, `${kind}:${timerId}`);
      return true;
    } catch (error) {
      // See cancel.lua. A guard that the user may not send has the same effect.
      if (error instanceof ServerError && (error.code === "NOGROUP" || error.message.includes("'xsettle'")))
        return false;
      throw error;
    }
  }

  /** Runs an operation of manage.lua that only reads. Returns its result, and its cursor or an empty one. */
  read(...words: Argument[]): Promise<[unknown, string]> {
    return this.#evaluate(MANAGE, words);
  }

  /** The same for a script that writes; see once.lua. */
  async change(script: string, ...words: Argument[]): Promise<[unknown, string]> {
    try {
      return await this.#evaluate(once(script), [randomBytes(12).toString("hex"), ...words]);
    } catch (error) {
      if (!(error instanceof ServerError && error.code === "OOM")) throw error;
      return this.#evaluate(script, words);
    }
  }

  async #evaluate(script: string, words: Argument[]): Promise<[unknown, string]> {
    const keys = [this.name, `${this.#prefix}:dead`, `${this.#prefix}:options`];
    const [reply] = await this.call(["EVAL", script, keys.length, ...keys, ...words]);
    const [result, warnings, cursor = ""] = reply as [unknown, string[], string?];
    for (const warning of warnings) this.log.warn(`${this.name}: ${warning}`);
    return [result, cursor];
  }

  async counts(group: string): Promise<Counts> {
    // In this order, a job that is released between the requests is not missed.
    const { scheduled = 0, blocked = 0 } = asMap<Record<string, number>>(await this.recordsInfo(this.timeoutMs));
    const counts = await this.countsWithoutHeld(group, this.timeoutMs);
    return { ...counts, scheduled: counts.scheduled + scheduled + blocked };
  }

  /** Returns the reply of XINFO JOBS, or nothing for a missing stream, an older server or a user without access. */
  async recordsInfo(timeoutMs: number, ...words: Argument[]): Promise<unknown> {
    try {
      return (await this.connection.call([["XINFO", "JOBS", this.name, ...words]], timeoutMs))[0];
    } catch (error) {
      if (error instanceof ServerError && (error.code === "ERR" || error.code === "NOPERM")) return undefined;
      throw error;
    }
  }

  async countsWithoutHeld(group: string, timeoutMs: number): Promise<Counts> {
    const { name } = this;
    const totals: Command[] = [
      ["XSCHEDULE", "LEN", name],
      ["XLEN", `${this.#prefix}:dead`],
    ];
    const withTotals = async (...more: Command[]) =>
      (await this.connection.call([...totals, ...more], timeoutMs)) as [number, number, ...unknown[]];
    try {
      const [scheduled, dead, summary, policy, flow, groups] = await withTotals(
        ["XPENDING", name, group],
        ["XINFO", "POLICY", name, group],
        ["XINFO", "FLOW", name, group],
        ["XINFO", "GROUPS", name],
      );
      const [pending] = summary as [number];
      const { waiting: retrying = 0, exhausted = 0, deadletter } = asMap<Record<string, number>>(policy);
      const { queued = 0, indexing = 0 } = asMap<Record<string, number>>(flow);
      const info = (groups as unknown[]).map(asMap<{ name: string; lag: number | null }>);
      const waiting = info.find((each) => each.name === group)?.lag ?? queued + indexing;
      // An exhausted job counts as running until the server has written its dead letter.
      const abandoned = deadletter ? 0 : exhausted;
      return { waiting, running: pending - retrying - abandoned, retrying, scheduled, dead: dead + abandoned };
    } catch (error) {
      if (!(error instanceof ServerError && error.code === "NOGROUP")) throw error;
      const [scheduled, dead, length] = await withTotals(["XLEN", name]);
      return { waiting: Number(length), running: 0, retrying: 0, scheduled, dead };
    }
  }
}
