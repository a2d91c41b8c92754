//! Real clients of PostgreSQL, Redis and HTTP through pauses, dropped connections and deployments.

use std::process::Command;

use cluster_tests::servers::{
    postgres::{DATABASE, PASSWORD, Postgres, USER},
    redis::Redis,
    run,
};

use super::*;

const CALLS: u32 = 500;
const CALLS_PER_DEPLOYMENT: u32 = 125;

/// Neither pool has a handler for errors, and nothing is retried.
const NODEJS: &str = "const http = require('http');
const pool = new (require('pg').Pool)({ connectionString: process.env.DATABASE_URL, idleTimeoutMillis: 0 });
const redis = new (require('ioredis'))(process.env.REDIS_URL, { autoResendUnfulfilledCommands: false });
const agent = new http.Agent({ keepAlive: true });
exports.main = async ({ port, call }) => {
  await new Promise((resolve, reject) => {
    http.get({ host: '127.0.0.1', port, agent }, (response) => response.resume().on('end', resolve)).on('error', reject);
  });
  await pool.query('INSERT INTO numbers VALUES ($1)', [call]);
  return { count: await redis.incr('calls') };
};";

const PYTHON: &str = "import asyncpg, os
pool = None
async def main(args):
    global pool
    pool = pool or await asyncpg.create_pool(os.environ['DATABASE_URL'], min_size=1)
    await pool.execute('INSERT INTO numbers VALUES ($1)', args['call'])
    return {}
";

fn redis_cli(redis: &Redis, command: &[&str]) -> String {
    let url = redis.url().replace("//:", "//default:");
    let output = Command::new("redis-cli").args(["--no-auth-warning", "-u", &url]).args(command).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn no_call_gets_a_closed_connection_and_none_stays_open_after_a_deletion() {
    let (Some(postgres), Some(redis)) = (Postgres::start(), Redis::start()) else { return };
    let peer = Peer::start();
    let site = Site::pausing(&[postgres.address(), redis.address(), peer.address]);
    let database = format!("postgres://{USER}:{PASSWORD}@{}/{DATABASE}", postgres.address());
    run(&mut site.user.command(&["secret", "set", "DATABASE_URL"]), database.as_bytes());
    run(&mut site.user.command(&["secret", "set", "REDIS_URL"]), redis.url().as_bytes());
    site.user.write("pg/package.json", r#"{"dependencies": {"pg": "8.16.3", "ioredis": "5.6.1"}}"#);
    site.user.write("asyncpg/requirements.txt", "asyncpg==0.30.0");
    let deploy = |version: u32| {
        site.user.write("pg/index.js", format!("{NODEJS}\n// {version}"));
        site.user.write("asyncpg/__main__.py", format!("{PYTHON}\n# {version}"));
        for name in ["pg", "asyncpg"] {
            site.user.ok(&["action", "update", name, name, "--secret", "DATABASE_URL", "--secret", "REDIS_URL"]);
        }
    };
    let sessions = format!("FROM pg_stat_activity WHERE usename = '{USER}'");
    let drop_connections = || {
        // With a timeout, the function waits until each session has ended.
        postgres.admin_sql(&format!("SELECT pg_terminate_backend(pid, 5000) {sessions}"));
        redis_cli(&redis, &["client", "kill", "type", "normal"]);
        peer.hang_up();
        // The node relays the ends of the connections.
        thread::sleep(Duration::from_millis(50));
    };

    for call in 0..CALLS {
        if call % CALLS_PER_DEPLOYMENT == 0 {
            deploy(call);
        }
        if call % 4 == 3 {
            ["pg", "asyncpg"].into_iter().for_each(|name| site.until_paused(name));
        }
        if call % 4 == 3 || call % 10 == 0 {
            drop_connections();
        }
        site.call(["pg", "asyncpg"][call as usize % 3 % 2], &json!({ "port": peer.address.port(), "call": call }));
    }
    assert_eq!(postgres.sql("SELECT count(*) FROM numbers").trim(), CALLS.to_string());

    let open = || {
        let clients = redis_cli(&redis, &["client", "list"]).lines().count() - 1;
        (postgres.admin_sql(&format!("SELECT count(*) {sessions}")).trim().to_owned(), clients)
    };
    site.call("pg", &json!({ "port": peer.address.port(), "call": CALLS }));
    assert!(matches!(open(), (sessions, 1..) if sessions != "0"));
    ["pg", "asyncpg"].into_iter().for_each(|name| drop(site.api.delete(&format!("/actions/{name}")).expect(200)));
    wait::until(TIMEOUT, "all connections to close", || open() == ("0".to_owned(), 0));
}
