// A server that writes to its logs on request. `/say?text=` writes one line, `/flood?lines=` that many numbered ones.
const http = require("node:http");

http
  .createServer((request, response) => {
    const { pathname, searchParams } = new URL(request.url, "http://app");
    const done = () => response.end("{}");
    if (pathname === "/say") return process.stdout.write(`${searchParams.get("text")}\n`, done);
    if (pathname === "/exit") return process.stderr.write("no newline", () => process.exit(7));
    if (pathname !== "/flood") return done();
    const lines = Array.from({ length: Number(searchParams.get("lines")) }, (_, number) =>
      `${number}\n`.padStart(1000),
    );
    return process.stdout.write(lines.join(""), done);
  })
  .listen(process.env.PORT);
