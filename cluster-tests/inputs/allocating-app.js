// A server that allocates memory on request and when it stops. `V` names it in the log, and "stubborn" ignores SIGTERM.
const instance = Math.random();
const kept = [];

const allocate = (megabytes) => kept.push(Buffer.alloc(megabytes << 20, 1));

process.on("SIGTERM", () => {
  allocate(3);
  console.log(`${process.env.V} handled SIGTERM`);
  if (process.env.V !== "stubborn") process.exit(0);
});

require("node:http")
  .createServer((request, response) => {
    if (request.url === "/allocate") allocate(190);
    if (request.url === "/long") response.write("open");
    else response.end(JSON.stringify({ instance }));
  })
  .listen(process.env.PORT);
