// Answers with how it was started.
'use strict';
const http = require('node:http');

const server = http.createServer((_request, response) => {
    const { ppid, argv, env } = process;
    response.end(JSON.stringify({ ppid, args: argv.slice(2), cwd: process.cwd(), env }));
});
server.listen(Number(process.env.PORT));
