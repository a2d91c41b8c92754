//! What `whisp toolchain` and `whisp doctor` ask of a node.

use std::time::Duration;

use protocol::toolchain::{PinnedToolchain, Tool};
use whisp_admin_api::{ToolchainEntry, ToolchainOrigin, ToolchainReport};
use whisp_base::task::boxed;
use whisp_plan::VersionRange;
use whisp_public_api::languages::TOOLS;

use super::{
    ToolchainError::{self, Unavailable, Unmet},
    Toolchains, on_disk,
    resolve::{matching_versions, solve},
    store::id_of,
};

impl Toolchains {
    /// The first call starts the host's tools, to ask for their versions.
    #[boxed]
    pub async fn report(&self) -> ToolchainReport {
        let mut toolchains = Vec::new();
        for tool in TOOLS.iter().copied() {
            for found in self.host.candidates(tool, "").await {
                let program = found.program.display().to_string();
                let origin = ToolchainOrigin::Host { program, lacks: found.lacks.map(str::to_owned) };
                toolchains.push(ToolchainEntry { tool, version: found.version().to_owned(), origin });
            }
        }
        toolchains.extend(self.store.installations().iter().map(|found| self.entry(&found.pin, found.bytes)));
        toolchains.sort_by_key(|entry| entry.tool);
        let (used_bytes, capacity_bytes) = (self.store.used_bytes(), self.store.capacity);
        ToolchainReport { download: self.channel.is_some(), used_bytes, capacity_bytes, toolchains }
    }

    fn entry(&self, pin: &PinnedToolchain, bytes: u64) -> ToolchainEntry {
        let id = id_of(pin);
        let (kept, in_use) = (self.store.is_kept(&id), self.store.is_in_use(&id) || self.replacements.uses(&id));
        let origin = ToolchainOrigin::Downloaded { id, bytes, kept, in_use };
        ToolchainEntry { tool: pin.tool, version: pin.version.clone(), origin }
    }

    /// Installs the channel's newest release of `version`, such as `22`, and keeps it until it is removed.
    ///
    /// # Errors
    /// If there is none, or it cannot be installed.
    #[boxed]
    pub async fn install_ahead(&self, tool: Tool, version: Option<&str>) -> Result<ToolchainEntry, ToolchainError> {
        let range = version.map_or(Some(VersionRange::Any), VersionRange::prefix);
        let range =
            range.ok_or_else(|| Unmet("The version must be a number such as 22, 3.13 or 1.24.2.".to_owned()))?;
        let channel = self.channel_for(tool).map_err(|error| Unmet(format!("{error} {}", self.advice(tool))))?;
        let versions = matching_versions(channel, tool, &range, &[Duration::ZERO], &|_| {}).await?;
        let held = self.install(&solve(channel, tool, versions).await?).await?;
        let (store, id) = (self.store.clone(), id_of(&held.pin));
        on_disk(move || store.keep(&id)).await.map_err(Unavailable)?;
        Ok(self.entry(&held.pin, held.installation.map_or(0, |installation| installation.bytes)))
    }

    /// Stops keeping a downloaded toolchain. Returns whether it is gone; one that is in use is collected later.
    ///
    /// # Errors
    /// If there is none with this `id`.
    #[boxed]
    pub async fn remove(&self, id: &str) -> Result<bool, ToolchainError> {
        if self.store.get(id).is_none() {
            return Err(Unmet(format!("No downloaded toolchain has the ID '{id}'; see `whisp toolchain list`.")));
        }
        self.installer.remove(id.to_owned()).await.map_err(Unavailable)
    }

    /// Asks the channel for its index. `None` if downloads are off.
    #[boxed]
    pub async fn check_channel(&self) -> Option<Result<(), String>> {
        Some(self.channel.as_ref()?.check().await)
    }
}
