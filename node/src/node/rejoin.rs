//! How a node that left through `cluster.leave_on_stop` returns. It asks its former peers what has become of it, and only
//! then exchanges its store for an empty one with the same tokens. While a group needs it, it starts as its old self.

use std::{io, net::Ipv4Addr, os::unix::process::CommandExt, path::Path, process::Command, time::Duration};

use futures_util::future::join_all;
use raft_store::{Store, Tokens};
use tokio::{net::TcpListener, runtime::Handle, time::Instant};
use whisp_cluster::membership::{
    bootstrap::{self, EnterError},
    removal::standing::{self, GetStanding, Standing},
};
use whisp_logging::stderr;
use whisp_transport::{
    keyring::Keyring,
    peers::{PeerError, Peers, Runtimes},
};

use super::{
    CLOSE_TIMEOUT, NodeError, admission,
    leave_files::{LeaveFiles, Marker},
};
use crate::{admin::problems::startup::StartupReporter, config::NodeConfig};

const RETRY_DELAY: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(60);
const REPLACEMENT_FAILED: &str = "cannot replace the handed-over store";
const TOKEN_REFUSED: &str = "the members refuse this node's cluster token; if it was rotated after this node left, set \
                             --token, WHISP_TOKEN or cluster.token to what `whisp token` prints on a member";
const NO_ADDRESS: &str = "this node has left its cluster; set --cluster-addr to rejoin it, or empty the data directory";

/// Runs before the store is opened. Makes a node that has left join its cluster, whatever `config` says about founding one.
pub(super) async fn prepare(config: &mut NodeConfig) -> Result<(), NodeError> {
    let files = LeaveFiles(&config.data_dir);
    files.settle().map_err(NodeError::io(REPLACEMENT_FAILED))?;
    if files.has(Marker::Leaving) || files.has(Marker::HandedOver) {
        replace_store_if_left(config, files).await?;
    }
    let seeds = files.seeds().map_err(NodeError::io("cannot read the addresses at which to rejoin"))?;
    if !seeds.is_empty() {
        config.cluster.join = with_configured(seeds, config);
        config.cluster.bootstrap_expect = 0;
    }
    Ok(())
}

/// Replaces this process, which has finished an earlier one's handover, with one that rejoins. Returns only on failure.
pub(super) fn restart(data_dir: &Path) -> NodeError {
    tracing::warn!("finished the handover of the previous stop; restarting to join as a new member");
    let program = LeaveFiles(data_dir).mark(Marker::HandedOver).and_then(|()| std::env::current_exe());
    stderr::flush();
    let source = match program {
        Ok(program) => Command::new(program).args(std::env::args_os().skip(1)).exec(),
        Err(error) => error,
    };
    NodeError::Io { what: "cannot restart to rejoin the cluster; start the node again", source }
}

/// What the next membership inherits.
struct Inheritance {
    tokens: Tokens,
    is_drained: bool,
    seeds: Vec<String>,
}

async fn replace_store_if_left(config: &NodeConfig, files: LeaveFiles<'_>) -> Result<(), NodeError> {
    let old = admission::open_store(config, &files.store())?;
    let inheritance = inquire(config, files, &old).await;
    close(old)?;
    let Some(Inheritance { tokens, is_drained, seeds }) = inheritance? else { return Ok(()) };
    tracing::warn!("this node left its cluster when it stopped; joining again as a new member");
    let next = admission::open_store(config, &files.next_store())?;
    next.set_identity(&bootstrap::new_identity(Some(&tokens.primary), None))?;
    next.set_tokens(&tokens)?;
    next.set_drained(is_drained).await?;
    close(next)?;
    files.replace_store(&seeds).map_err(NodeError::io(REPLACEMENT_FAILED))
}

/// `None` if the node must start as its old self.
async fn inquire(config: &NodeConfig, files: LeaveFiles<'_>, store: &Store) -> Result<Option<Inheritance>, NodeError> {
    let Some(member) = store.identity()?.and_then(|identity| identity.member) else { return Ok(None) };
    if config.cluster.addr.is_none() {
        return Err(EnterError::Refused(NO_ADDRESS.to_owned()).into());
    }
    let _reporter = StartupReporter::start(config, &Handle::current())
        .map_err(NodeError::io("cannot create the startup socket"))?;
    let tokens = standing::current_tokens(store.tokens()?, config.cluster.token.as_deref());
    let is_handed_over = files.has(Marker::HandedOver);
    let inquiry = Inquiry {
        config,
        addresses: with_configured(standing::last_addresses(store, member.node)?, config),
        call: GetStanding { cluster_id: member.cluster_id, node: member.node, is_handed_over },
        is_from_earlier_release: !files.has(Marker::Leaving),
    };
    let peers = anonymous_peers(config, &tokens).await?;
    let seeds = inquiry.run(&peers).await;
    peers.stop().await;
    let is_drained = store.is_drained()?;
    Ok(seeds?.map(|seeds| Inheritance { tokens, is_drained, seeds }))
}

struct Inquiry<'a> {
    config: &'a NodeConfig,
    addresses: Vec<String>,
    call: GetStanding,
    /// Release 0.5.0 has made the removal, which therefore looks like an operator's.
    is_from_earlier_release: bool,
}

impl Inquiry<'_> {
    /// The addresses at which to join. A node that may still be needed asks once, because a quorum may wait for it.
    async fn run(&self, peers: &Peers) -> Result<Option<Vec<String>>, NodeError> {
        let mut next_log = Instant::now();
        loop {
            let answers = join_all(self.addresses.iter().map(|address| self.call.ask(peers, address))).await;
            if answers.contains(&Ok(Standing::Removed)) && !self.is_from_earlier_release {
                // This also keeps the process from restarting to ask again.
                let marked = LeaveFiles(&self.config.data_dir).mark(Marker::HandedOver);
                marked.map_err(NodeError::io("cannot mark the store as handed over"))?;
                return Err(NodeError::Removed(self.call.node));
            }
            let admitting =
                self.addresses.iter().zip(&answers).filter(|(address, answer)| self.admits(address, answer));
            let seeds: Vec<String> = admitting.map(|(address, _)| address.clone()).collect();
            if !seeds.is_empty() {
                return Ok(Some(seeds));
            }
            let is_token_refused = answers.iter().all(Result::is_err)
                && answers.iter().any(|answer| answer.as_ref().is_err_and(PeerError::is_other_token));
            if !self.call.is_handed_over {
                if is_token_refused {
                    tracing::error!("{TOKEN_REFUSED}");
                }
                return Ok(None);
            }
            if is_token_refused {
                return Err(EnterError::Refused(TOKEN_REFUSED.to_owned()).into());
            }
            if Instant::now() >= next_log {
                next_log = Instant::now() + LOG_INTERVAL;
                tracing::warn!(nodes = ?self.addresses, "waiting to rejoin; if these nodes are gone, set --join");
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    fn admits(&self, address: &String, answer: &Result<Standing, PeerError>) -> bool {
        match answer {
            Ok(Standing::Left) => true,
            Ok(Standing::Removed) => self.is_from_earlier_release,
            // The operator has pointed the node at another cluster, such as a restored one.
            Ok(Standing::Foreign) => self.call.is_handed_over && self.config.cluster.join.contains(address),
            Ok(Standing::Needed) | Err(_) => false,
        }
    }
}

/// A transport for outgoing calls. It serves nothing, and no peer knows its port.
async fn anonymous_peers(config: &NodeConfig, tokens: &Tokens) -> Result<Peers, NodeError> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
    let listener = listener.map_err(NodeError::io("cannot start the peer transport"))?;
    let me = bootstrap::introduction(None, &config.node_name);
    let runtimes = Runtimes { control: Handle::current(), others: Handle::current() };
    Ok(Peers::start_with(listener, Keyring::new(&tokens.primary, None), me, runtimes))
}

fn with_configured(mut addresses: Vec<String>, config: &NodeConfig) -> Vec<String> {
    for address in &config.cluster.join {
        if !addresses.contains(address) {
            addresses.push(address.clone());
        }
    }
    addresses
}

fn close(store: Store) -> Result<(), NodeError> {
    store.close(CLOSE_TIMEOUT).map_err(io::Error::other).map_err(NodeError::io("cannot close the store"))
}
