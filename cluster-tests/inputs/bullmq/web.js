const { createServer } = require('node:http');
const { text } = require('node:stream/consumers');
const { Queue } = require('bullmq');
const { Pool } = require('pg');

const database = new Pool({ connectionString: process.env.DATABASE_URL });
const queue = new Queue('words', { connection: { url: process.env.REDIS_URL } });

createServer(async (request, response) => {
  if (request.method !== 'POST') {
    await database.query('SELECT FROM words_job LIMIT 1');
    response.end(JSON.stringify({ title: 'Word counter' }));
    return;
  }
  const { rows } = await database.query('INSERT INTO words_job (text) VALUES ($1) RETURNING id::int', [await text(request)]);
  await queue.add('count', rows[0]);
  response.writeHead(201).end(JSON.stringify(rows[0]));
}).listen(process.env.PORT);
