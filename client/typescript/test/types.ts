// `npm run lint` compiles this file. It is never run.
import { type Handler, type Job, type Json, Queue, run } from "weir-queue";
import { makeJob } from "weir-queue/testing";
import { z } from "zod";

interface Resize {
  width: number;
  crop?: [number, number];
}
interface Hook {
  at: Date;
  earlier: Hook[];
}
const queue = new Queue("", "");
const resize = (job: Job<Resize>) => job.data.width;

export const tasks = queue.tasks(
  { attempts: 5 },
  {
    resize,
    mail: {
      timeout: "5m",
      schema: z.object({ at: z.coerce.date<Date>(), copies: z.number().default(1) }),
      handler: (job) => job.data.at.getTime() + job.data.copies,
    },
    limited: { attempts: 2, handler: resize },
    untyped: (job) => job.id,
    chained: async (job: Job<{ next: Resize }>) => {
      job.add(tasks.resize, job.data.next);
    },
    dated: (job: Job<Hook>) => job.data.at.getTime(),
  },
);
await tasks.resize.add({ width: 1 }, { key: "a" });
await tasks.mail.add({ at: new Date() });
await tasks.untyped.schedule("daily", {}, { every: "1d" });
// @ts-expect-error The data has another type.
await tasks.limited.add({ width: "1" });
// @ts-expect-error The schema has another type.
await tasks.mail.add({ at: new Date(), copies: "1" });
// @ts-expect-error There is no such task.
await tasks.missing.add({});
// @ts-expect-error The handler would get a string.
await tasks.dated.add({ at: new Date(), earlier: [] });
// @ts-expect-error The schema does not fit the handler.
queue.tasks({ wrong: { schema: z.object({ width: z.string() }), handler: resize } });
// @ts-expect-error A commit checks the data too.
makeJob({}).add(tasks.resize, { width: "1" });
resize(makeJob({ width: 1 }));

await queue.tasks<{ resize: Resize }>({ resize: (job) => job.data.width }).resize.add({ width: 1 });
for (const producer of [queue.tasks<typeof tasks>(), queue.tasks<{ resize: Resize }>()]) {
  await producer.resize.add({ width: 1 });
  // @ts-expect-error A field is missing.
  await producer.resize.add({});
}

const exact = new Queue<Hook, Json<Hook>>("", "");
await exact.add({ at: new Date(), earlier: [] });
exact.worker((job) => job.data.earlier.map(({ at }) => at.toUpperCase()));

// Programs for release 0.1.3.
const released = new Queue<Hook>("", "");
released.worker((job: Job<Hook>) => job.add(released, job.data));
export const generic = <T>(queue: Queue<T>, handler: Handler<T>) => queue.worker(handler);
export const byHand = (job: Omit<Job, "isLastAttempt">): Job => job;
await run({ queues: [released, exact] });
