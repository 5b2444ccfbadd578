/** Named, typed tasks, which share one group. */

import { inspect } from "node:util";
import { readBySchema } from "./encoding.js";
import type { JobOptions, NewJob, ScheduleOptions } from "./entry.js";
import type { JobHandle } from "./handle.js";
import { checkedFunction } from "./hooks.js";
import { GROUP, PREPARE, prepareSubmission, type RunningHandler, STREAM } from "./job.js";
import type { Json, JsonResult } from "./json-type.js";
import type { Route, WorkerOptions } from "./options.js";
import type { Stream } from "./stream.js";
import type { NewSubmission, SubmitOptions } from "./submission.js";
import { checkNames, COUNT_MAX, type Duration, integer, label, milliseconds } from "./units.js";

/** A Standard Schema, as zod, Valibot and ArkType provide. */
export interface Schema<Output = unknown> {
  readonly "~standard": {
    readonly validate: (value: unknown) => Validated | Promise<Validated>;
    readonly types?: { readonly output: Output } | undefined;
  };
}

interface Validated {
  readonly value?: unknown;
  readonly issues?: readonly Issue[] | undefined;
}

interface Issue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

export interface TaskOptions<T> {
  /** Replaces the worker's timeout. */
  timeout?: Duration;
  /** At most the group's attempts. */
  attempts?: number;
  /** Checks the stored JSON, and converts it for the handler, as `z.coerce.date()` does. */
  schema?: Schema<T>;
  handler: RunningHandler<T>;
}

/** The compiler infers each task's data from the first part, and the type of its schema from the second. */
export type TaskDefinitions<Data, Schemas> = {
  [Name in keyof Data]: RunningHandler<Data[Name]> | TaskOptions<Data[Name]>;
} & {
  [Name in keyof Schemas]: { schema?: Schemas[Name]; handler: unknown } | CallableFunction;
};

export type DefinedTasks<Data, Schemas, Given = unknown> = {
  readonly [Name in keyof Data]: Task<Input<Data[Name], Member<Schemas, Name>>, ResultOf<Member<Given, Name>>>;
};

type ResultOf<Definition> = Definition extends Returning<infer R> | { handler: Returning<infer R> }
  ? JsonResult<Awaited<R>>
  : unknown;
type Returning<R> = (job: never) => R;
type Member<Map, Name> = Name extends keyof Map ? Map[Name] : unknown;

type Input<Data, S> = S extends { "~standard": { types?: { input: infer Given } | undefined } }
  ? Given
  : [Json<Data>] extends [Data]
    ? Data
    : { "JSON would change this task's data, as it makes a Date a string; give the task a schema": never };

/** `Map` gives the data of each task by name, or is the type of an earlier result of `queue.tasks`. */
export type Tasks<Map> = {
  readonly [Name in keyof Map]: [Map[Name]] extends [{ readonly [STREAM]: Stream }] ? Map[Name] : Task<Map[Name]>;
};

/** A queue, as far as a task needs to know it. */
interface Owner {
  readonly [STREAM]: Stream;
  add(data: unknown, options: JobOptions): Promise<string>;
  addMany(jobs: Iterable<NewJob<unknown>>): Promise<string[]>;
  submit<R>(data: unknown, options: SubmitOptions): Promise<JobHandle<R>>;
  submitMany<R>(jobs: Iterable<NewSubmission<unknown>>): Promise<JobHandle<R>[]>;
  schedule(id: string, data: unknown, options: ScheduleOptions): Promise<void>;
}

/** Adds the jobs of one task, with the methods of a queue. `job.add(task, data)` adds one in a commit. */
export class Task<T, R = unknown> {
  readonly [STREAM]: Stream;
  readonly [GROUP]: string | undefined;
  readonly #queue: Owner;
  readonly #schema: Schema | undefined;

  constructor(
    queue: Owner,
    readonly name: string,
    schema?: Schema,
    group?: string,
  ) {
    this[GROUP] = group;
    this[STREAM] = queue[STREAM];
    this.#queue = queue;
    this.#schema = schema;
  }

  async add(data: T, options: Omit<JobOptions, "name"> = {}): Promise<string> {
    return this.#queue.add(...this[PREPARE](data, options));
  }

  async addMany(jobs: Iterable<Omit<NewJob<T>, "name">>): Promise<string[]> {
    const prepared = [...jobs].map(({ data, ...options }) => this[PREPARE](data, options));
    return this.#queue.addMany(prepared.map(([data, options]) => ({ data, ...options })));
  }

  async submit(data: T, options: Omit<SubmitOptions, "name"> = {}): Promise<JobHandle<R>> {
    return this.#queue.submit(...prepareSubmission(this, data, options));
  }

  async submitMany(jobs: Iterable<Omit<NewSubmission<T>, "name">>): Promise<JobHandle<R>[]> {
    const prepared = [...jobs].map(({ data, ...options }) => prepareSubmission(this, data, options));
    return this.#queue.submitMany(prepared.map(([data, options]) => ({ data, ...options })));
  }

  async schedule(id: string, data: T, options: Omit<ScheduleOptions, "name">): Promise<void> {
    await this.#queue.schedule(id, ...this[PREPARE](data, options));
  }

  [PREPARE]<O extends object>(given: unknown, options: O): [data: unknown, options: O & { name: string }] {
    if (typeof options !== "object" || !options || "name" in options) {
      throw new TypeError(`the options of a task must be an object without a name; got ${inspect(options)}`);
    }
    const data = given === undefined ? {} : given;
    if (typeof data !== "object" || !data || Array.isArray(data)) {
      throw new TypeError(`the data of the task ${this.name} must be an object of named values, such as { id }`);
    }
    // Checking what the worker will read also finds a schema that no JSON can satisfy, such as `z.date()`.
    const checked = this.#schema?.["~standard"].validate(JSON.parse(JSON.stringify(data)));
    // Adds keep the order of their calls, so only the worker waits for an asynchronous schema.
    if (checked && "then" in checked) checked.catch(() => undefined);
    else if (checked?.issues) throw new TypeError(describeIssues(this.name, checked.issues));
    if (this.#schema) readBySchema.add(data);
    else readBySchema.delete(data);
    return [data, { ...options, name: this.name }];
  }
}

/** Returns an object that has a task of every name. */
export function anyTasks(queue: Owner): object {
  const get = (_: object, name: string | symbol) => (typeof name === "string" ? new Task(queue, name) : undefined);
  return new Proxy({}, { get });
}

export function defineTasks(queue: Owner, definitions: object, worker: WorkerOptions): [object, Map<string, Route>] {
  const tasks = new Map<string, Task<unknown>>();
  const routes = new Map<string, Route>();
  for (const [name, given] of Object.entries(definitions ?? {}) as [string, unknown][]) {
    const options = (typeof given === "object" && given ? given : { handler: given }) as TaskOptions<unknown>;
    routes.set(label("a task's name", name), routeOf(name, options, worker.attempts ?? COUNT_MAX));
    tasks.set(name, new Task(queue, name, options.schema, worker.group));
  }
  if (tasks.size === 0) throw new TypeError("the last argument of tasks() must map names to handlers");
  return [Object.fromEntries(tasks), routes];
}

function routeOf(name: string, options: TaskOptions<unknown>, attemptsMax: number): Route {
  checkNames(options, ["timeout", "attempts", "schema", "handler"]);
  const { timeout, attempts, schema } = options;
  const handler = checkedFunction(`the handler of the task ${name}`, options.handler);
  if (attempts != null && integer("attempts", attempts, COUNT_MAX) > attemptsMax) {
    throw new RangeError(
      `the task ${name} has ${attempts} attempts, but its group has ${attemptsMax}; raise the group's`,
    );
  }
  if (schema && typeof schema["~standard"]?.validate !== "function") {
    throw new TypeError(`the schema of the task ${name} must be a Standard Schema, such as one of zod`);
  }
  const timeoutMs = timeout == null ? undefined : milliseconds("timeout", timeout, 1);
  return { handler: schema ? withSchema(name, schema, handler) : handler, timeoutMs, attempts };
}

function withSchema(name: string, schema: Schema, handler: RunningHandler<unknown>): RunningHandler<unknown> {
  return async (job) => {
    const { value, issues } = await schema["~standard"].validate(job.data);
    // This is not fatal, because another release may be able to run the retry.
    if (issues) throw new TypeError(describeIssues(name, issues));
    return handler(Object.assign(job, { data: value }));
  };
}

function describeIssues(name: string, issues: readonly Issue[]): string {
  const texts = Array.from(issues, ({ message, path = [] }) => {
    const steps = Array.from(path, (step) => String(typeof step === "object" ? step.key : step));
    return `${["data", ...steps].join(".")}: ${message}`;
  });
  return `the job's JSON does not fit the schema of the task ${name}: ${texts.join("; ")}`;
}
