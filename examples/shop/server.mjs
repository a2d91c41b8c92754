import { createServer } from 'node:http';

const greeting = process.env.GREETING ?? 'Welcome to the shop!';

createServer((_request, response) => response.end(`${greeting}\n`)).listen(process.env.PORT);
