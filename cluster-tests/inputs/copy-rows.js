// Applies a change from PostgreSQL's feed, or Kafka messages of the same shape, to the table `copy`. It is idempotent,
// but does nothing to restore the order. Some attempts fail before their commit, and some after it.
const { Client } = require('pg');

/** @typedef {{ operation: string, old?: { id: number }, new?: { id: number, version: number } }} Change */

/** @type {Client | undefined} */
let connection;

/** @param {Change & { database: string, messages?: { value: Change }[] }} event */
exports.main = async (event) => {
  const client = await connect(event.database);
  // The delay builds a backlog for the faults to hit.
  const { rows } = await client.query("SELECT nextval('attempts')::int AS attempt, pg_sleep(0.05)");
  const { attempt } = rows[0];
  if (attempt % 5 === 0) return { error: 'injected failure before the commit' };

  const changes = event.messages?.map((message) => message.value) ?? [event];
  // The lock prevents deadlocks between unordered batches.
  await client.query('BEGIN; LOCK copy');
  for (const change of changes) await apply(client, change);
  await client.query('COMMIT');
  return attempt % 13 === 0 ? { error: 'injected failure after the commit' } : {};
};

/** @param {string} url */
async function connect(url) {
  if (!connection) {
    connection = new Client(url);
    await connection.connect();
  }
  return connection;
}

/**
 * @param {Client} client
 * @param {Change} change
 */
async function apply(client, change) {
  if (change.operation === 'truncate') await client.query('TRUNCATE copy');
  if (change.old) await client.query('DELETE FROM copy WHERE id = $1', [change.old.id]);
  if (change.new) {
    const row = [change.new.id, change.new.version];
    await client.query('INSERT INTO copy VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET version = $2', row);
    await client.query('INSERT INTO journal VALUES ($1, $2) ON CONFLICT DO NOTHING', row);
  }
}
