// The small app of every step. Each answer identifies its process and control group.
const fs = require("node:fs");
const http = require("node:http");

const FILE = "/tmp/data";
const MB = 1 << 20;
const id = `process-${Math.random()}`;
const group = fs.readFileSync("/proc/self/cgroup", "utf8").trim().slice("0::".length);

/** @type {Record<string, (megabytes: number) => unknown>} */
const routes = {
  identify: () => process.env.__OW_ACTION_VERSION,
  allocate: (megabytes) => Buffer.alloc(megabytes * MB, 1).length / MB,
  dependency: () => require("answer"),
  delete: () => fs.unlinkSync(FILE),
  write(megabytes) {
    const block = Buffer.alloc(MB);
    for (let index = 1; index <= megabytes; index++) fs.appendFileSync(FILE, block.fill(index));
  },
  // Returns the number of megabytes that are as `write` left them.
  verify() {
    const [actual, expected] = [Buffer.alloc(MB), Buffer.alloc(MB)];
    const file = fs.openSync(FILE, "r");
    let intact = 0;
    while (fs.readSync(file, actual) === MB && actual.equals(expected.fill(intact + 1))) intact++;
    fs.closeSync(file);
    return intact;
  },
};

process.on("SIGTERM", () => {
  // More than the margin of a paused container.
  routes.allocate(2);
  console.log(`${id} handled SIGTERM`);
  process.exit(0);
});

const server = http.createServer((request, response) => {
  const [, route, megabytes] = String(request.url).split("/");
  const result = routes[route || "identify"](Number(megabytes)) ?? null;
  response.end(JSON.stringify({ id, group, result }));
});
server.listen(process.env.PORT);
