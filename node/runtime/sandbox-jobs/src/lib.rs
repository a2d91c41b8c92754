//! The programs that unpack, build and launch users' code inside a sandbox. They execute plans and decide nothing.
//!
//! | File | Job |
//! | --- | --- |
//! | `archive.rs` | `whisp unpack` |
//! | `request.rs`, `run.rs` | `whisp build-job`: its messages, and the jobs that make up a build |
//! | `steps.rs` | executes the steps of a plan |
//! | `environment.rs`, `registries.rs` | the variables and configuration files that steps get |
//! | `inputs.rs` | the files that an installation sees, and their digest |
//! | `split.rs` | divides a built project into its dependency layer and its code |
//! | `large_output.rs` | takes the large files out of the code |
//! | `files.rs`, `output.rs` | walks and prunes the project, and packs it |
//! | `launch_exec.rs` | `whisp launch-exec`, the runtime of an action that is an executable |

pub mod archive;
mod environment;
mod files;
mod inputs;
mod large_output;
pub mod launch_exec;
mod output;
mod proxy;
mod registries;
mod request;
mod run;
mod split;
mod steps;

pub use self::steps::NEXT_LINE;
pub use self::{
    environment::{StepEnvironment, system_ca_bundle},
    large_output::{LargeFileWork, OutputFile},
    output::{SOURCE_ENTRY, exceeds_max_output, source_in},
    proxy::RELAY_VARIABLE,
    registries::Registries,
    request::{COMMAND, EXIT_FAILED, EXIT_READER_GONE, JobRequest, PlannedSource, SourceForm, Work},
    run::{Workspace, main},
    split::LayerSelection,
};

/// The directory of the project that steps know as `$WHISP_CACHE`. No version stores it.
const CACHE_DIR: &str = ".whisp-cache";

#[cfg(test)]
mod tests;
