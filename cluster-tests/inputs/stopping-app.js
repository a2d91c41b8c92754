// A server that logs how it stops. `V` names it in the log, and `FLUSH_MS` is how long it works on after SIGTERM.
const { spawn } = require("node:child_process");

const log = (event) => console.log(`${process.env.V} ${event}`);
const helper = spawn("sleep", ["3600"]);

let signals = 0;
process.on("SIGTERM", () => {
  signals += 1;
  log("got SIGTERM");
  setTimeout(() => {
    log(`flushed after ${signals} signal, helper ${helper.signalCode ?? "running"}`);
    process.exit(0);
  }, Number(process.env.FLUSH_MS));
});

require("node:http")
  .createServer((request, response) => {
    if (request.url === "/crash-later") setTimeout(() => process.exit(7), 1500);
    if (request.url === "/stream") response.write("open");
    else response.end("{}");
  })
  .listen(process.env.PORT, () => log("listens"));
