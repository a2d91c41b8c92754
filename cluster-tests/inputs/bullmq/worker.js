const { setTimeout } = require('node:timers/promises');
const { Worker } = require('bullmq');
const { Pool } = require('pg');

const database = new Pool({ connectionString: process.env.DATABASE_URL });
const options = { connection: { url: process.env.REDIS_URL }, concurrency: 20, lockDuration: 10000, stalledInterval: 2000, maxStalledCount: 5 };

const worker = new Worker('words', async (job) => {
  // Every stop meets a running job.
  await setTimeout(500);
  await database.query("UPDATE words_job SET words = cardinality(string_to_array(text, ' ')) WHERE id = $1", [job.data.id]);
}, options);

process.on('SIGTERM', async () => {
  await worker.close();
  console.log('Warm shutdown');
  process.exit(0);
});
