//! What a node asks of `whisp build-job`.
//!
//! Stdin has a [`JobRequest`] on one line, then the source. Descriptor 3 gets the result, stdout the output of the
//! steps, and stderr only the cause of a failure. A running node starts the binary on disk, which an upgrade replaces
//! first, so these messages must stay compatible across releases.

use protocol::ByteSize;
use serde::{Deserialize, Serialize};
use whisp_plan::{BuildPlan, PlanSettings};

use crate::{LargeFileWork, LayerSelection, StepEnvironment};

pub const COMMAND: &str = "build-job";

/// Exit code of a job that the project made fail.
pub const EXIT_FAILED: u8 = 1;
/// Exit code of a job whose result nobody read to its end.
pub const EXIT_READER_GONE: u8 = 4;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum JobRequest {
    /// Writes a [`PlannedSource`] or a refusal, as a JSON `Result`. Runs none of the project's code.
    Plan { source: SourceForm, settings: Box<PlanSettings> },
    /// Runs the install phase on its inputs, and writes what it added as a tar.gz.
    Install(Box<Work>),
    /// Unpacks the result of `Install`, which it reads from descriptor 3.
    UnpackInstallation { max_size: ByteSize },
    /// Runs the build phase above a mounted installation. Writes the zip of the code, then a [`LayerSelection`].
    Build { work: Box<Work>, max_output: ByteSize },
    /// Runs both phases, and writes one zip of everything.
    InstallAndBuild { work: Box<Work>, max_output: ByteSize },
    /// Zips a part of a mounted installation. Runs none of the project's code.
    PackLayer { selection: LayerSelection, max_output: ByteSize },
    /// Runs all steps on mounted code, and writes what they added as a tar.gz.
    InstallMissing { plan: Box<BuildPlan>, environment: Box<StepEnvironment> },
}

/// What a phase needs. It has secrets, and therefore no `Debug`.
#[derive(Clone, Serialize, Deserialize)]
pub struct Work {
    pub source: SourceForm,
    pub plan: BuildPlan,
    pub environment: StepEnvironment,
    /// If set, the result of a build begins with its large files.
    #[serde(default)]
    pub large_files: Option<LargeFileWork>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SourceForm {
    Archive,
    /// The project's only file, and its name.
    File(String),
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PlannedSource {
    pub plan: BuildPlan,
    /// Of the files that the install phase sees.
    pub inputs_digest: String,
}
