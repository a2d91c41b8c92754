//! Names toolchains, and finds the programs of the system.

use std::path::Path;

use protocol::toolchain::PinnedToolchain;
pub(super) use whisp_public_api::languages::facts;

use crate::backend::runtimes::SEARCH_PATH;

/// Such as `Node.js 24.9.0` or `ffmpeg, sox`.
pub(super) fn title_of(pin: &PinnedToolchain) -> String {
    if pin.programs.is_empty() { format!("{} {}", facts(pin.tool).title, pin.version) } else { pin.programs.join(", ") }
}

/// Whether every sandbox has the program `name` on its `PATH`.
pub fn has_system_program(name: &str) -> bool {
    SEARCH_PATH.split(':').any(|directory| Path::new(directory).join(name).is_file())
}
