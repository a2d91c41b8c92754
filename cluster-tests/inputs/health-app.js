// A server that loads slowly, accepts only the host name `ALLOWED`, and hangs or fails on request.
const instance = require("node:crypto").randomUUID();
const { ALLOWED = "shop.localhost", V } = process.env;
let probes = 0;
let probe;

const server = require("node:http").createServer((request, response) => {
  const { pathname, searchParams } = new URL(request.url, `http://${request.headers.host}`);
  if (ALLOWED !== "*" && request.headers.host.split(":")[0] !== ALLOWED) return response.writeHead(400).end();
  if (request.headers["user-agent"] === "whisp-probe") {
    probes += 1;
    probe = request.headers;
  }
  if (probes < Number(process.env.READY_AT_PROBE ?? 0)) return response.writeHead(503).end();
  if (pathname === "/fail") process.env.STATUS = searchParams.get("status");
  if (pathname === "/error") return response.writeHead(500).end();
  if (pathname !== "/state" && process.env.STATUS) return response.writeHead(Number(process.env.STATUS)).end();
  if (pathname === "/exit") process.exit(1);
  if (pathname === "/hang") Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
  if (pathname === "/events") return response.writeHead(200, { "content-type": "text/event-stream" }).write("first");
  if (pathname === "/" && searchParams.has("stall")) process.env.STALLED = "1";
  if (pathname === "/" && process.env.STALLED) return;
  response.end(JSON.stringify({ instance, probes, probe, headers: request.headers, V }));
});
server.listen(process.env.PORT);
process.on("SIGTERM", () => process.exit(0));
