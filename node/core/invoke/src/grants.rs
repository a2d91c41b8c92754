//! The credentials with which containers reach their namespace's state and apps. They exist only in this node's
//! memory: a container holds its [`Grant`], and its tokens stop working when the container is gone.

use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{Arc, Weak},
};

use parking_lot::{Mutex, RwLock};
use protocol::{EntityName, FullyQualifiedName, call::ActionCall, kv::watch::MAX_DEPTH};
use subtle::ConstantTimeEq;
use whisp_containers::Lease;
use whisp_entities::resolved::ResolvedAction;
use whisp_records::logs::mask::{APPS_TOKEN, STATE_TOKEN};

const URL: &str = "__OW_STATE_URL";
const APPS_URL: &str = "__OW_APPS_URL";
/// Unlike `__OW_API_HOST`, it is never the public URL, so the client for functions needs no TLS.
const FUNCTIONS_URL: &str = "__OW_FUNCTIONS_URL";
/// The path of `__OW_APPS_URL`.
pub const APPS_PATH: &str = "/.whisp/apps";
/// The base URL of `@adobe/aio-lib-state`.
const ADOBE_ENDPOINT: &str = "AIO_STATE_ENDPOINT";

type Table = Arc<RwLock<HashMap<u64, Weak<Grant>>>>;

/// The grants of this node's containers. Cheap to clone.
#[derive(Clone)]
pub struct Grants {
    /// Where containers reach this node's API.
    pub address: SocketAddr,
    table: Table,
}

/// What one container may do, and what it is doing.
pub struct Grant {
    pub namespace: EntityName,
    /// Another namespace's action, and the binding that allows it the access.
    pub consent: Option<(FullyQualifiedName, FullyQualifiedName)>,
    /// Not secret.
    id: u64,
    /// `None` if the container may not use state without an API key.
    token: Option<String>,
    /// The token for the namespace's apps, and the action that has it. `None` unless that is the namespace's own.
    apps: Option<(String, Arc<FullyQualifiedName>)>,
    depths: Mutex<Depths>,
    table: Table,
}

#[derive(Default)]
struct Depths {
    /// The number of running activations by depth.
    running: [u32; MAX_DEPTH as usize + 1],
    last: u8,
}

/// Counts an activation as running in its container.
pub(crate) struct Running(Arc<Grant>, u8);

impl Grants {
    pub fn new(address: SocketAddr) -> Self {
        Self { address, table: Table::default() }
    }

    /// Gives a new container its grant, and adds the variables for it to `env`.
    pub fn issue(
        &self,
        lease: &mut Lease,
        work: &ActionCall,
        action: &ResolvedAction,
        env: &mut Vec<(String, String)>,
    ) {
        let (id, base) = (rand::random::<u64>(), format!("http://{}/api/v1/state", self.address));
        let new_token = || format!("{id:016x}.{:032x}", rand::random::<u128>());
        let token = action.gets_state_of(&work.namespace).then(new_token);
        if let Some(token) = &token {
            env.retain(|(name, _)| name != URL && name != STATE_TOKEN);
            env.extend([(URL.to_owned(), format!("{base}/containers/_")), (STATE_TOKEN.to_owned(), token.clone())]);
        }
        let apps = action.is_own_code_of(&work.namespace).then(|| (new_token(), Arc::new(action.action.fqn())));
        if let Some((token, _)) = &apps {
            let url = format!("http://{}{APPS_PATH}", self.address);
            env.retain(|(name, _)| name != APPS_URL && name != APPS_TOKEN);
            env.extend([(APPS_URL.to_owned(), url), (APPS_TOKEN.to_owned(), token.clone())]);
        }
        if action.provides_api_key {
            env.retain(|(name, _)| name != FUNCTIONS_URL);
            env.push((FUNCTIONS_URL.to_owned(), format!("http://{}/api/v1/namespaces", self.address)));
        }
        if action.provides_api_key && env.iter().all(|(name, _)| name != ADOBE_ENDPOINT) {
            // That client sends the API key, so only its URL can tell which container writes.
            env.push((ADOBE_ENDPOINT.to_owned(), format!("{base}/from/{id:016x}")));
        }
        let foreign = action.binding.clone().filter(|_| action.action.path.namespace != work.namespace);
        let grant = Arc::new(Grant {
            namespace: work.namespace.clone(),
            consent: foreign.map(|binding| (action.action.fqn(), binding)),
            id,
            token,
            apps,
            depths: Mutex::new(Depths { last: work.lineage.watch_depth(), ..Depths::default() }),
            table: Arc::clone(&self.table),
        });
        self.table.write().insert(id, Arc::downgrade(&grant));
        lease.attachment = Some(grant);
    }

    /// The grant of the container that has `token`.
    pub fn verify(&self, token: &str) -> Option<Arc<Grant>> {
        let grant = self.find(token.split_once('.')?.0)?;
        bool::from(grant.token.as_ref()?.as_bytes().ct_eq(token.as_bytes())).then_some(grant)
    }

    /// The action whose container has `token` for its namespace's apps.
    pub fn verify_for_apps(&self, token: &str) -> Option<Arc<FullyQualifiedName>> {
        let grant = self.find(token.split_once('.')?.0)?;
        let (expected, action) = grant.apps.as_ref()?;
        bool::from(expected.as_bytes().ct_eq(token.as_bytes())).then(|| Arc::clone(action))
    }

    /// The grant with this public `id`. Knowing it proves nothing.
    pub fn find(&self, id: &str) -> Option<Arc<Grant>> {
        self.table.read().get(&u64::from_str_radix(id, 16).ok()?)?.upgrade()
    }
}

impl Grant {
    /// The depth of the container's writes. Those of concurrent activations cannot be told apart, and the lowest depth
    /// refuses none of them wrongly. Code that runs after its activation has that of the last one.
    pub fn depth(&self) -> u8 {
        let depths = self.depths.lock();
        depths.running.iter().position(|count| *count > 0).map_or(depths.last, |depth| depth as u8)
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        self.table.write().remove(&self.id);
    }
}

impl Running {
    /// `None` if the container has no grant.
    pub fn begin(lease: &Lease, work: &ActionCall) -> Option<Self> {
        let grant: Arc<Grant> = lease.attachment.clone()?.downcast().ok()?;
        let depth = work.lineage.watch_depth();
        let mut depths = grant.depths.lock();
        depths.running[usize::from(depth)] += 1;
        depths.last = depth;
        drop(depths);
        Some(Self(grant, depth))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.depths.lock().running[usize::from(self.1)] -= 1;
    }
}
