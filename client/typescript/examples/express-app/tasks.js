const { Queue } = require("weir-queue");

const queue = new Queue(process.env.WEIR_URL ?? "redis://127.0.0.1:7000/1", "invites");

function invite(job) {
  job.write("RPUSH", "outbox", job.data.email); // This commits with the job, exactly once.
}

const tasks = queue.tasks({ concurrency: 8, attempts: 5, timeout: "30s" }, { invite });

queue.onDeadJob((dead) => console.error(`could not invite ${dead.data.email}: ${dead.error}`));

module.exports = { queue, tasks };
