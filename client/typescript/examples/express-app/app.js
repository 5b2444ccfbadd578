const express = require("express");
const { tasks } = require("./tasks");

const app = express();

app.post("/invites", express.json(), async ({ body: emails }, response) => {
  if (!Array.isArray(emails) || emails.some((email) => typeof email !== "string")) {
    return response.status(400).send("send a JSON list of addresses");
  }
  // With an id, the client can safely repeat its request.
  await Promise.all(emails.map((email) => tasks.invite.add({ email }, { id: `invite-${email}` })));
  response.sendStatus(202);
});

module.exports = app;
