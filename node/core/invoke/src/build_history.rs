//! The outcomes and the output of a namespace's recent builds.
//!
//! The node that built keeps them as one more log in its store of apps' output, so they expire, are purged and are read
//! from other nodes in the same way. A build is one line of JSON, followed by its output, and all carry its ID as their
//! task. The store removes the oldest lines first, so a build leaves the list before it loses output.

use protocol::{ActivationId, ByteSize, EntityName};
use serde::{Deserialize, Serialize};
use whisp_containers::{backend::process::builds::Tail, logs::Stream};

use crate::Invoker;
use whisp_records::logs::{BUILD_LOG, Gathered, MAX_LINES, ProcessFilter, ProcessLabel};

/// For one namespace on one node. It is less than one scan reads.
const MAX_SIZE: ByteSize = ByteSize::mib(8);
const MAX_LISTED: usize = 100;
/// Keeps a summary within one line of the store.
const MAX_ERROR_CHARS: usize = 1000;
/// The processes that label the two kinds of lines.
const SUMMARY: &str = "summary";
const OUTPUT: &str = "output";

pub struct BuildHistory<'a> {
    invoker: &'a Invoker,
    namespace: &'a EntityName,
}

/// Stored and served as JSON.
#[derive(Debug, Serialize, Deserialize)]
pub struct BuildSummary {
    pub id: ActivationId,
    /// `[package/]name` of the action or app.
    pub name: String,
    /// Milliseconds since the epoch. The time in the queue counts.
    pub start: u64,
    pub end: u64,
    pub outcome: BuildOutcome,
    pub error: Option<String>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BuildOutcome {
    Succeeded,
    Failed,
    /// Its client disconnected.
    Cancelled,
}

#[derive(Serialize)]
pub struct FoundBuilds {
    builds: Vec<FoundBuild>,
    /// Why builds or lines may be missing.
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct FoundBuild {
    #[serde(flatten)]
    summary: BuildSummary,
    node: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    output: Option<Vec<String>>,
}

impl<'a> BuildHistory<'a> {
    pub fn new(invoker: &'a Invoker, namespace: &'a EntityName) -> Self {
        Self { invoker, namespace }
    }

    /// Readers find the build once this returns, unless the store reports a problem with the disk.
    pub async fn add(&self, mut summary: BuildSummary, output: &Tail) {
        // A build can outlast its namespace's last user, and the name may have another by now.
        let Some(key) = self.invoker.log_key_since(self.namespace, BUILD_LOG, summary.start) else { return };
        summary.error = summary.error.map(|error| error.chars().take(MAX_ERROR_CHARS).collect());
        let line = serde_json::to_string(&summary).expect("a summary has only text and numbers");
        self.write(&key, SUMMARY, summary.id, &line);
        self.write(&key, OUTPUT, summary.id, &last_page(output));
        self.invoker.flush_logs().await;
    }

    /// The builds on all nodes, the latest to end first. Only a build that is found by its `id` has its output.
    pub async fn find(&self, name: Option<&str>, id: Option<ActivationId>) -> FoundBuilds {
        let member = name.map(|name| format!(r#""name":"{name}""#).to_lowercase()).unwrap_or_default();
        let Gathered { lines, mut warnings, .. } = self.read(SUMMARY, id, &member, MAX_LISTED).await;
        let parsed = lines.into_iter().filter_map(|(node, line)| {
            Some(FoundBuild { summary: serde_json::from_str(&line.text).ok()?, node, output: None })
        });
        // The search ignores letter case.
        let named = parsed.filter(|build| name.is_none_or(|name| build.summary.name == name));
        let mut builds: Vec<_> = named.take(MAX_LISTED).collect();
        if let Some(build) = builds.first_mut().filter(|_| id.is_some()) {
            // The store's notes count towards the limit.
            let output = self.read(OUTPUT, id, "", 2 * MAX_LINES).await;
            build.output = Some(output.lines.into_iter().rev().map(|(_, line)| line.text).collect());
            warnings = output.warnings;
        }
        FoundBuilds { builds, warnings }
    }

    fn write(&self, key: &str, process: &str, id: ActivationId, text: &str) {
        let Some(logs) = self.invoker.app_logs() else { return };
        let label = ProcessLabel { version: "build", process, task: Some(id) };
        let mut sink = logs.sink_of(key.to_owned(), label, MAX_SIZE);
        sink(Stream::Stdout, text.as_bytes());
    }

    async fn read(&self, process: &str, id: Option<ActivationId>, text: &str, limit: usize) -> Gathered {
        let filter = ProcessFilter { process: Some(process.to_owned()), task: id };
        let search = self.invoker.search_app_logs(self.namespace, Some(BUILD_LOG), &filter, text, 0..=u64::MAX, limit);
        let (mut gathered, _) = search.await;
        gathered.lines.retain(|(_, line)| !line.is_note());
        gathered
    }
}

/// The last lines of `output` that one search returns, after the number of the others.
fn last_page(output: &Tail) -> String {
    let skipped = output.lines.len().saturating_sub(MAX_LINES);
    let omitted = output.omitted + skipped;
    let note = (omitted > 0).then(|| format!("({omitted} earlier lines were left out)"));
    let lines = note.iter().chain(output.lines.iter().skip(skipped));
    lines.flat_map(|line| [line.as_str(), "\n"]).collect()
}
