//! Writes that nothing overwrites, so that each acknowledged one can be looked up however much later.

use std::{
    net::SocketAddr,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use protocol::{EntityName, ShardId};
use rand::{rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};

use super::{DEADLINE, server::Server};
use crate::{
    chaos::{Clients, Starts, TIMEOUT},
    client::{Api, Reply},
};

/// Code of this size is stored as a blob.
const BLOB_SIZE: usize = 70 << 10;
/// The lifetime of an expiring key, which outlasts any run.
pub(super) const TTL_SECONDS: i64 = 7 * 86_400;
const STATE: &str = "//api/v1/state/containers/_/data";
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// What a write stores.
#[derive(Debug, Clone, Copy)]
pub(super) enum Write {
    Package,
    /// An action with a code blob.
    Code,
    State,
    ExpiringState,
    /// A non-blocking invocation, which must get a record.
    Invocation,
}

/// An acknowledged write: a `GET` of `path` must return a body that contains `marker`.
#[derive(Clone)]
struct Entry {
    shard: usize,
    write: Write,
    path: String,
    marker: String,
}

pub(super) struct Ledger {
    /// For each shard, the key of a namespace in it.
    pub keys: Vec<String>,
    pub starts: Starts,
    attempts: AtomicUsize,
    entries: Mutex<Vec<Entry>>,
}

impl Ledger {
    pub fn create(console: &Server, shards: u16) -> Result<Self> {
        let mut keys = Vec::new();
        for shard in 0..shards {
            let is_in_shard =
                |name: &String| EntityName::new(name.as_str()).is_ok_and(|name| ShardId::of(&name, shards).0 == shard);
            let name = (0..10_000).map(|number| format!("writer{number}")).find(is_in_shard).context("no name fits")?;
            let key = console.command(&["user", "create", &name])?;
            send(&Api::new(console.node.address(), &key), "PUT", "/actions/work", &action("x"))?;
            keys.push(key);
        }
        Ok(Self { keys, starts: Starts::default(), attempts: AtomicUsize::new(0), entries: Mutex::default() })
    }

    fn entries(&self) -> MutexGuard<'_, Vec<Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn acknowledged(&self) -> usize {
        self.entries().len()
    }

    /// For each Raft group: its name, and the shard and kind of a write that goes to it.
    pub fn probes(&self) -> impl Iterator<Item = (String, usize, Write)> {
        let shards = (0..self.keys.len()).map(|shard| (format!("shard {shard}"), shard, Write::State));
        shards.chain([("meta".to_owned(), 0, Write::Package)])
    }

    /// One client, until the run is over. It uses only shard 0, so that the steps also meet idle shards.
    pub fn keep_writing(&self, clients: &Clients, nodes: &[SocketAddr], mut rng: StdRng) {
        let writes = [Write::Package, Write::State, Write::Invocation].into_iter().cycle();
        for write in writes.take_while(|_| clients.go_on()) {
            // Requests may fail during a step; `service` decides when they must succeed.
            let _ = self.write(*nodes.choose(&mut rng).expect("there are nodes"), 0, write);
            sleep(clients.think_time);
        }
    }

    /// Writes through `node` to the namespace in `shard`.
    pub fn write(&self, node: SocketAddr, shard: usize, write: Write) -> Result<()> {
        let api = Api::with_timeout(node, &self.keys[shard], TIMEOUT);
        let name = format!("entry-{:07}", self.attempts.fetch_add(1, Ordering::Relaxed));
        let marker = format!("value of {name}");
        let put = |path: String, body: Value| {
            send(&api, "PUT", &path, &body)?;
            anyhow::Ok(Entry { shard, write, path, marker: marker.clone() })
        };
        let entry = match write {
            Write::Package => {
                put(format!("/packages/{name}"), json!({ "annotations": [{ "key": "a", "value": marker }] }))?
            }
            Write::Code => put(format!("/actions/{name}"), action(&format!("// {marker}{}", "!".repeat(BLOB_SIZE))))?,
            Write::State => put(format!("{STATE}/{name}"), json!(marker))?,
            Write::ExpiringState => {
                let path = format!("{STATE}/{name}");
                Entry { path: path.clone(), ..put(format!("{path}?ttl={TTL_SECONDS}"), json!(marker))? }
            }
            Write::Invocation => {
                let arguments = json!({ "simulate": { "after_ms": 100, "noted_in": self.starts.path() } });
                let id = send(&api, "POST", "/actions/work", &arguments)?.activation_id();
                Entry { shard, write, path: format!("/activations/{id}"), marker: id }
            }
        };
        self.entries().push(entry);
        Ok(())
    }

    /// Reads back all but the first `skip` writes through `nodes` in turn, and describes those that are lost.
    pub fn lost(&self, nodes: &[SocketAddr], skip: usize) -> Result<Vec<String>> {
        let entries = self.entries()[skip..].to_vec();
        let mut lost = Vec::new();
        for (entry, node) in entries.iter().zip(nodes.iter().cycle()) {
            // Once the run has failed, it does not wait for each further record.
            let within = if lost.is_empty() { DEADLINE } else { Duration::ZERO };
            let reply = entry.read(&Api::with_timeout(*node, &self.keys[entry.shard], TIMEOUT), within)?;
            if !entry.is_in(&reply) {
                let (path, shard, status) = (&entry.path, entry.shard, reply.status);
                lost.push(format!(
                    "{path} in shard {shard} was acknowledged, and now gets {status}: {:.200}",
                    reply.text
                ));
            }
        }
        Ok(lost)
    }
}

impl Entry {
    /// The first conclusive response, or the last one `within` that time.
    fn read(&self, api: &Api, within: Duration) -> Result<Reply> {
        let deadline = Instant::now() + within;
        loop {
            let outcome = api.request("GET", &self.path, None);
            if outcome.as_ref().is_ok_and(|reply| self.is_conclusive(reply)) || Instant::now() > deadline {
                return outcome.with_context(|| format!("GET {}", self.path));
            }
            sleep(RETRY_DELAY);
        }
    }

    /// Reads are linearizable, so only a record may still appear after a 404.
    fn is_conclusive(&self, reply: &Reply) -> bool {
        !matches!((reply.status, self.write), (503, _) | (404, Write::Invocation))
    }

    fn is_in(&self, reply: &Reply) -> bool {
        reply.status == 200 && reply.text.contains(&self.marker)
    }
}

fn action(code: &str) -> Value {
    json!({ "exec": { "kind": "nodejs:20", "code": code } })
}

pub(super) fn send(api: &Api, method: &str, path: &str, body: &Value) -> Result<Reply> {
    let reply = api.request(method, path, Some(body))?;
    ensure!(matches!(reply.status, 200 | 202), "{}: {}", reply.status, reply.text);
    Ok(reply)
}

#[cfg(test)]
mod slow {
    use super::*;
    use crate::node::program;

    #[test]
    fn the_writes_that_a_single_node_loses_in_a_rollback_are_found() -> Result<()> {
        let mut server = Server::new(&program(), "n1".to_owned(), "min_free_disk = \"0MB\"\nraft.shards = 1\n");
        server.node.start_again();
        let (ledger, node) = (Ledger::create(&server, 1)?, server.node.address());
        ledger.write(node, 0, Write::State)?;
        let copy = server.copy_paused()?;
        for write in [Write::Package, Write::Code, Write::State, Write::Invocation] {
            ledger.write(node, 0, write)?;
        }
        assert_eq!(ledger.lost(&[node], 0)?, [""; 0]);

        server.node.kill();
        server.replace_disk(copy.path())?;
        server.node.start_again();
        assert_eq!(ledger.lost(&[node], 0)?.len(), 4);
        Ok(())
    }
}
