//! Downloaded interpreters that take the place of those that the host has lost, as in a system upgrade.
//!
//! A replacement has the series of its kind, and runs the stored versions unchanged. It is local to the node.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    os::unix::fs::symlink,
    path::Path,
    sync::Arc,
    time::Instant,
};

use parking_lot::Mutex;
use protocol::toolchain::{PinnedToolchain, Tool};
use whisp_base::task::boxed;
use whisp_plan::VersionRange;

use super::{
    HeldToolchain,
    ToolchainError::{self, Unavailable, Unmet},
    Toolchains,
    host::links_name,
    on_disk,
    store::{HOST_DIR, Store, create_readable, id_of, remove_tree},
    tools::facts,
    versions::{dotted, series},
};
use crate::{backend::interpreters::Found, built::interpreter_of};

#[derive(Default)]
pub(crate) struct Replacements {
    /// By kind.
    active: Mutex<BTreeMap<String, Replacement>>,
    /// Held while a replacement is linked.
    activating: Mutex<()>,
    /// Why the last attempts failed, for the operator.
    failures: Mutex<Vec<String>>,
}

struct Replacement {
    toolchain: HeldToolchain,
    last_needed: Instant,
}

impl Replacements {
    pub fn kinds(&self) -> Vec<String> {
        self.active.lock().keys().cloned().collect()
    }

    pub(in crate::backend) fn interpreter(&self, kind: &str) -> Option<Found> {
        let active = self.active.lock();
        let toolchain = &active.get(kind)?.toolchain;
        let version = dotted(&series(toolchain.pin.tool, &toolchain.pin.version));
        Some(Found { interpreter: toolchain.interpreter()?, version })
    }

    pub(super) fn get(&self, kind: &str) -> Option<HeldToolchain> {
        Some(self.active.lock().get(kind)?.toolchain.clone())
    }

    pub(super) fn uses(&self, id: &str) -> bool {
        self.active.lock().values().any(|replacement| id_of(&replacement.toolchain.pin) == id)
    }

    pub(super) fn failures(&self) -> Vec<String> {
        self.failures.lock().clone()
    }

    /// Also points the links of the host's interpreter, which stored builds name, to `toolchain`. Blocks.
    fn activate(&self, store: &Store, kind: String, toolchain: HeldToolchain) -> io::Result<HeldToolchain> {
        let _activating = self.activating.lock();
        if let Some(earlier) = self.get(&kind) {
            return Ok(earlier);
        }
        let links = store.mounted().join(HOST_DIR).join(links_name(&kind));
        remove_tree(&links);
        link_programs(&toolchain, &links)?;
        store.remember_kind(&kind)?;
        let version = &toolchain.pin.version;
        tracing::info!(kind, version, "a downloaded interpreter replaces the host's");
        self.active.lock().insert(kind, Replacement { toolchain: toolchain.clone(), last_needed: Instant::now() });
        Ok(toolchain)
    }
}

impl Toolchains {
    /// Records the host's kinds, and replaces the lost ones with what is installed. Blocks.
    pub(super) fn restore_replacements(&self) -> io::Result<()> {
        let mut lost = self.store.remembered_kinds()?;
        for kind in self.host.initial_kinds() {
            if !lost.remove(kind) {
                self.store.remember_kind(kind)?;
            }
        }
        for kind in lost.into_iter().filter(|_| self.sandboxed) {
            let known = series_of(&kind).map_or_else(Vec::new, |(tool, range)| self.known(tool, &range));
            if let Some(installation) = known.iter().find_map(|pin| self.store.get(&id_of(pin))) {
                let toolchain = HeldToolchain::downloaded(installation.pin.clone(), installation);
                self.replacements.activate(&self.store, kind, toolchain)?;
            }
        }
        Ok(())
    }

    /// The kinds that this node has run, and whose interpreter its host lacks now.
    ///
    /// # Errors
    /// If the store cannot be read.
    #[boxed]
    pub async fn lost_kinds(&self) -> Result<BTreeSet<String>, String> {
        let (host, store) = (Arc::clone(&self.host), Arc::clone(&self.store));
        on_disk(move || {
            let present = host.present_kinds();
            Ok(store.remembered_kinds()?.into_iter().filter(|kind| !present.contains(&kind.as_str())).collect())
        })
        .await
    }

    /// Replaces the interpreters of the `needed` kinds, and releases the other replacements after `keep_unused`.
    /// Returns whether a download failed.
    #[boxed]
    pub async fn keep_replacements(&self, needed: &BTreeSet<String>) -> bool {
        let mut failures = Vec::new();
        for kind in needed.iter().filter(|kind| series_of(kind).is_some()) {
            match self.replace(kind).await {
                Ok(_) => {}
                // The warning about a kind that no node runs has the remedy.
                Err(Unmet(_)) if self.channel.is_none() => {}
                Err(error) => {
                    failures.push(format!("the host lacks {kind}, and the node keeps trying to download it: {error}"))
                }
            }
        }
        self.replacements.active.lock().retain(|kind, replacement| {
            // Until it restarts, the node accepts new actions of the kinds that it started with.
            let is_needed = needed.contains(kind) || self.host.initial_kinds().any(|initial| initial == kind);
            if is_needed {
                replacement.last_needed = Instant::now();
            }
            is_needed || replacement.last_needed.elapsed() < self.store.keep_unused
        });
        self.replacements.failures.lock().clone_from(&failures);
        !failures.is_empty()
    }

    /// The replacement for the host's toolchain `pin`, which is installed if necessary.
    pub(super) async fn replace_pin(&self, pin: &PinnedToolchain) -> Result<HeldToolchain, ToolchainError> {
        self.replace(&format!("{}:{}", pin.tool.as_str(), dotted(&series(pin.tool, &pin.version)))).await
    }

    async fn replace(&self, kind: &str) -> Result<HeldToolchain, ToolchainError> {
        if let Some(active) = self.replacements.get(kind) {
            return Ok(active);
        }
        let (tool, range) = series_of(kind).ok_or_else(|| Unmet(format!("{kind} is not an interpreter.")))?;
        let toolchain = self.obtain(tool, range).await?;
        let (replacements, store, kind) = (Arc::clone(&self.replacements), Arc::clone(&self.store), kind.to_owned());
        on_disk(move || replacements.activate(&store, kind, toolchain)).await.map_err(Unavailable)
    }
}

fn link_programs(toolchain: &HeldToolchain, directory: &Path) -> io::Result<()> {
    create_readable(directory)?;
    let alias = (toolchain.pin.tool == Tool::Python).then_some(&"python");
    let mut names = facts(toolchain.pin.tool).programs.iter().chain(alias);
    names.try_for_each(|name| symlink(toolchain.bin.join(name), directory.join(name)))
}

/// `None` unless `kind` names exactly one series of Node.js or Python.
fn series_of(kind: &str) -> Option<(Tool, VersionRange)> {
    let (tool, (_, version)) = interpreter_of(kind).zip(kind.split_once(':'))?;
    let is_series = dotted(&series(tool, &format!("{version}.0"))) == version;
    VersionRange::prefix(version).filter(|_| is_series).map(|range| (tool, range))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_kind_that_names_a_series_can_be_replaced() {
        for kind in ["nodejs:18", "python:3.11"] {
            assert!(series_of(kind).is_some(), "{kind}");
        }
        for kind in ["python:3", "python:3.13t", "python:ml", "nodejs:18.1", "nodejs:18/..", "java:8", "blackbox"] {
            assert_eq!(series_of(kind), None, "{kind}");
        }
    }
}
