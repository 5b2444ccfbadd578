const app = require("./app");
const { queue } = require("./tasks");

const server = app.listen(process.env.PORT ?? 8000, "127.0.0.1");

// The run ends after SIGTERM, once its jobs have. If the worker cannot go on, the rejection ends the process.
if (!process.argv.includes("--no-worker")) queue.run().then(() => server.close(() => process.exit()));
