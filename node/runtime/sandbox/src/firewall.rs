//! A node's firewall rules on the host. They are loaded twice, because each copy survives what removes the other:
//!
//! | copy | survives | is removed by |
//! | --- | --- | --- |
//! | an nftables table that the node's process owns | firewall reloads | the end of the process |
//! | iptables chains | a crash of the node | firewall reloads, after which the node restores them |
//!
//! Either copy isolates containers by itself. Only the iptables copy can admit their traffic on a host whose iptables
//! policy is `DROP`, and only the nftables copy can make a blocked connection fail at once. A node needs both to start,
//! unless its operator accepts the gap that a reload then opens.

mod bridge;
mod conflicts;
mod iptables;
pub(crate) mod nftables;
pub(crate) mod rules;

use std::{
    io,
    time::{Duration, Instant},
};

pub use self::bridge::BridgeFirewall;
use self::{
    nftables::Table,
    rules::{Chain, Containers},
};
use crate::netlink::Netlink;

/// Interval between checks when nftables cannot report changes, and between attempts to restore the rules.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// After a check, the next one waits this many times its duration, at most [`LONGEST_PAUSE`]. That limits the cost
/// on hosts with large rulesets that change often.
const PAUSE_FACTOR: u32 = 10;
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

const IPTABLES_REMEDY: &str = "install iptables and load the kernel modules for NAT and conntrack";
const TABLE_REMEDY: &str = "load the modules nf_tables, nft_fib_ipv4, nft_ct, nft_chain_nat and nft_masq, or accept that \
     with containers.unsafe_no_nftables = true";

/// Why the rules were not loaded.
#[derive(Debug, thiserror::Error)]
pub enum FirewallError {
    #[error(transparent)]
    Iptables(#[from] io::Error),
    #[error(
        "the kernel refused the node's nftables table ({0}), without which a firewall reload lets actions reach the host \
         and cloud metadata services"
    )]
    Table(io::Error),
}

impl FirewallError {
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Iptables(_) => IPTABLES_REMEDY,
            Self::Table(_) => TABLE_REMEDY,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Firewall {
    /// Prefix of the iptables chains.
    name: String,
    containers: Containers,
    chains: Vec<Chain>,
    /// The owned table, or why the kernel refused it.
    table: io::Result<Table>,
    /// Reads the host's ruleset. Kept open because closing such a socket can block.
    observer: Option<Netlink>,
    is_legacy: bool,
    /// The ruleset's generation before the last check.
    generation: Option<u32>,
    checked_at: Instant,
    pause: Duration,
    /// Why the iptables rules could not be restored.
    failure: Option<io::Error>,
    conflicts: Vec<String>,
}

impl Firewall {
    /// Loads `chains`, replacing those that a crashed node of this `name` left.
    pub(crate) fn start(name: &str, containers: Containers, chains: Vec<Chain>) -> Result<Self, FirewallError> {
        let is_legacy = iptables::is_legacy()?;
        let table = Table::owned(name).and_then(|mut table| table.load(&chains).map(|()| table));
        iptables::install(name, &chains).inspect_err(|_| drop(iptables::remove(name)))?;
        // Checked second, because iptables gives the better reason if the node may not change the firewall at all.
        let table = match table {
            Err(error) if !containers.policy.may_lack_nftables => {
                Self::remove_chains(name);
                return Err(FirewallError::Table(error));
            }
            table => table,
        };
        let mut firewall = Self {
            name: name.to_owned(),
            containers,
            chains,
            table,
            observer: nftables::open().ok(),
            is_legacy,
            generation: None,
            checked_at: Instant::now(),
            pause: Duration::ZERO,
            failure: None,
            conflicts: Vec::new(),
        };
        firewall.find_conflicts();
        Ok(firewall)
    }

    /// Restores the iptables rules and looks for conflicts, if the host's ruleset may have changed. Blocks.
    pub(crate) fn check(&mut self) {
        let generation = self.observer.as_mut().and_then(|socket| nftables::generation(socket).ok());
        let polls = self.is_legacy || generation.is_none() || self.failure.is_some();
        let elapsed = self.checked_at.elapsed();
        let is_due = generation != self.generation || (polls && elapsed >= POLL_INTERVAL);
        if !is_due || elapsed < self.pause {
            return;
        }
        let began = Instant::now();
        let complete = iptables::is_complete(&self.name, &self.chains);
        self.pause = LONGEST_PAUSE.min(began.elapsed() * PAUSE_FACTOR);
        let restored = complete.and_then(|is_complete| {
            if !is_complete {
                iptables::install(&self.name, &self.chains)?;
                tracing::warn!("restored the containers' iptables rules, which had been removed");
            }
            Ok(())
        });
        self.record(restored);
        let known = self.conflicts.clone();
        self.find_conflicts();
        for conflict in self.conflicts.iter().filter(|conflict| !known.contains(conflict)) {
            tracing::warn!("{conflict}");
        }
        (self.generation, self.checked_at) = (generation, Instant::now());
    }

    /// Switches to other rules, if they differ. After an error, the next call tries again.
    pub(crate) fn update(&mut self, chains: Vec<Chain>) -> io::Result<()> {
        if chains != self.chains {
            if let Ok(table) = &mut self.table {
                table.load(&chains)?;
            }
            iptables::install(&self.name, &chains)?;
            self.chains = chains;
        }
        Ok(())
    }

    fn record(&mut self, restored: io::Result<()>) {
        if let (Err(error), None) = (&restored, &self.failure) {
            tracing::error!(%error, "failed to restore the containers' iptables rules; retrying");
        }
        self.failure = restored.err();
    }

    fn find_conflicts(&mut self) {
        // A dump fails if its table is deleted meanwhile, and that change triggers another check.
        if let Some(Ok(found)) = self.observer.as_mut().map(|socket| conflicts::find(socket, &self.containers)) {
            self.conflicts = found;
        }
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Err(error) = &self.table {
            warnings.push(format!(
                "blocked connections hang, and a firewall reload lifts network isolation until the node restores its rules, \
                 because the kernel refused the node's nftables table ({error}): load the modules nf_tables, nft_fib_ipv4, \
                 nft_ct, nft_chain_nat, nft_masq and nft_reject_ipv4, then restart the node"
            ));
        }
        if self.table.as_ref().is_ok_and(|table| !table.can_reject) {
            warnings.push(nftables::CANNOT_REJECT.to_owned());
        }
        if let Some(error) = &self.failure {
            let effect = if self.table.is_ok() { "may have no network" } else { "are not isolated from the host" };
            warnings.push(format!(
                "the containers' iptables rules cannot be restored ({error}), so actions {effect}: make `iptables-save` \
                 and `iptables-restore` work; the node keeps trying"
            ));
        }
        warnings.extend(self.conflicts.iter().cloned());
        warnings
    }

    /// Removes both copies of the rules. Blocks.
    pub(crate) fn stop(self) {
        Self::remove_chains(&self.name);
    }

    /// Removes the iptables chains of the node `name`. Blocks.
    pub(crate) fn remove_chains(name: &str) {
        if let Err(error) = iptables::remove(name) {
            tracing::warn!(%error, prefix = name, "failed to remove iptables chains");
        }
    }
}
