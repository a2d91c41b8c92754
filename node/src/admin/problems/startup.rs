//! Tells `whisp status` and `whisp doctor` why a node does not serve yet.
//!
//! Scripts take the admin socket as the sign that a node has started, so this uses a socket of its own. The node writes
//! its problems to each connection as JSON, and closes it.

use std::{
    io::{self, BufReader, Read},
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{io::AsyncWriteExt, net::UnixListener, runtime::Handle, task::JoinHandle};
use whisp_admin_api::{Problem, Severity};
use whisp_base::task;
use whisp_cluster::raft::Groups;
use whisp_transport::liveness::Conditions;

use super::View;
use crate::{admin::socket, config::NodeConfig};

const SOCKET: &str = "startup.sock";
const STARTING: &str = "starting";
const TOKEN_REFUSED: &str = "token_refused";
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_REPORT: u64 = 1 << 20;

/// Why the migration of older data does not proceed.
#[derive(Clone, Default)]
pub(crate) struct MigrationWaits(Arc<Mutex<Vec<String>>>);

impl MigrationWaits {
    pub fn set(&self, reasons: Vec<String>) {
        let earlier = std::mem::replace(&mut *self.0.lock(), reasons.clone());
        if let Some(Problem { message, fix, .. }) = self.problem().filter(|_| earlier != reasons) {
            tracing::warn!("{message}; {fix}");
        }
    }

    fn problem(&self) -> Option<Problem> {
        let reasons = self.0.lock().join(", and ");
        let message = format!("the data of an older release is migrated once all members run, but {reasons}");
        let fix = "start each node with this release, or give up a lost one with `whisp node remove NAME` on a node that runs";
        (!reasons.is_empty()).then(|| Problem::new(STARTING, Severity::Error, message, fix))
    }
}

/// Serves the socket until it is dropped.
pub(crate) struct StartupReporter {
    data_dir: PathBuf,
    groups: Arc<OnceLock<Groups>>,
    waits: MigrationWaits,
    server: JoinHandle<()>,
}

impl StartupReporter {
    /// The data directory must be this process's own.
    pub fn start(config: &NodeConfig, runtime: &Handle) -> io::Result<Self> {
        let _runtime = runtime.enter();
        let listener = UnixListener::from_std(socket::listen_as(&config.data_dir, SOCKET)?)?;
        let (groups, waits, seeds) = (Arc::default(), MigrationWaits::default(), config.cluster.join.join(", "));
        let server = task::spawn_on(runtime, serve(listener, Arc::clone(&groups), waits.clone(), seeds));
        Ok(Self { data_dir: config.data_dir.clone(), groups, waits, server })
    }

    pub fn waits(&self) -> MigrationWaits {
        self.waits.clone()
    }

    /// Includes the problems of members and quorums from now on.
    pub fn observe(&self, groups: &Groups) {
        self.groups.get_or_init(|| groups.clone());
    }
}

impl Drop for StartupReporter {
    fn drop(&mut self) {
        self.server.abort();
        if let Err(error) = std::fs::remove_file(self.data_dir.join(SOCKET)) {
            tracing::warn!(%error, "failed to remove the startup socket");
        }
    }
}

/// The problems of the node that is starting on `data_dir`, errors first. `None` if no such node answers.
pub(crate) fn read(data_dir: &Path) -> Option<Vec<Problem>> {
    let stream = socket::connect_to(data_dir, SOCKET).ok()?;
    stream.set_read_timeout(Some(READ_TIMEOUT)).ok()?;
    serde_json::from_reader(BufReader::new(stream.take(MAX_REPORT))).ok()
}

async fn serve(listener: UnixListener, groups: Arc<OnceLock<Groups>>, waits: MigrationWaits, seeds: String) {
    loop {
        let mut stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => return tracing::warn!(%error, "failed to accept a connection on the startup socket"),
        };
        let problems = match groups.get() {
            Some(groups) => of_member(groups, &waits).await,
            None if seeds.is_empty() => vec![starting()],
            None => vec![joining(&seeds)],
        };
        // The client may have gone.
        let _ = stream.write_all(serde_json::json!(problems).to_string().as_bytes()).await;
    }
}

async fn of_member(groups: &Groups, waits: &MigrationWaits) -> Vec<Problem> {
    // The members only seem to be down then, and must not be given up.
    if groups.is_token_refused().await {
        let message = "the members refuse this node's cluster token".to_owned();
        let fix = "if they serve, this data directory predates a rotation: move it aside, and start with an empty one \
                   and the command that `whisp token --join-command` prints on a member; if they have lost their data, \
                   save this node's with `whisp cluster backup FILE --offline`";
        return vec![Problem::new(TOKEN_REFUSED, Severity::Error, message, fix), starting()];
    }
    // The usual advice about a missing member needs a cluster that serves.
    if let Some(problem) = waits.problem() {
        return vec![problem];
    }
    let reachable = groups.reachable();
    let layout = groups.surveyed_layout(&reachable).await;
    let view = layout.and_then(|layout| View::new(groups, &reachable, &layout, |_| Conditions::default()));
    // A node that has just joined has no registry yet.
    let mut problems = view.map(|view| view.problems()).unwrap_or_default();
    problems.push(starting());
    problems.sort_by_key(|problem| problem.severity);
    problems
}

fn starting() -> Problem {
    let message = "this node is starting and serves no requests yet".to_owned();
    Problem::new(STARTING, Severity::Error, message, "it needs a quorum to start; if it has one, see its log")
}

fn joining(seeds: &str) -> Problem {
    let message = format!("this node serves no requests until it has joined its cluster through {seeds}");
    let fix = "start those nodes, and check that they have a quorum and can reach this node; see its log";
    Problem::new(STARTING, Severity::Error, message, fix)
}
