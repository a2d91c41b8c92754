//! The channel, as the worker reaches it, and the cached extracts of its index.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use protocol::toolchain::{
    CondaPackage, PinnedToolchain, Tool,
    worker::{Solution, SolveRequest, WorkerRequest},
};
use sha2::{Digest, Sha256};
use whisp_public_api::languages::TOOLS;

use super::{
    Progress, on_disk,
    store::{Store, age},
    tools::facts,
    versions,
    worker::Worker,
};

/// For this long after a failure, builds do not wait for a tool that they can do without.
const BACKOFF: Duration = Duration::from_secs(600);
/// Versions that one solve tries.
const MAX_ATTEMPTS: usize = 16;

const PROGRAMS_INDEX_MAX_AGE: Duration = Duration::from_secs(24 * 3600);

pub(super) struct Channel {
    url: String,
    worker: Worker,
    store: Arc<Store>,
    tools: IndexExtract,
    /// Much larger, and fetched only for a project that lists programs.
    programs: IndexExtract,
    last_failure: Mutex<Option<Instant>>,
}

/// The records of `packages` and of their dependencies.
struct IndexExtract {
    path: PathBuf,
    packages: Vec<String>,
    refreshing: tokio::sync::Mutex<()>,
}

impl Channel {
    pub fn new(url: String, allowed_programs: &[String], worker: Worker, store: Arc<Store>) -> Self {
        // Another release may need other packages.
        let key = Sha256::digest(format!("{} {url} {allowed_programs:?}", env!("CARGO_PKG_VERSION")));
        let stem = store.index_stem(&hex::encode(&key[..8]));
        let extract = |name: &str, mut packages: Vec<String>| {
            packages.extend(TOOLS.iter().flat_map(|tool| owned(facts(*tool).extra_packages)));
            IndexExtract { path: stem.with_extension(name), packages, refreshing: tokio::sync::Mutex::new(()) }
        };
        let tools = TOOLS.iter().copied().filter_map(|tool| facts(tool).package).map(str::to_owned);
        let tools = extract("tools", tools.collect());
        let programs = extract("programs", allowed_programs.to_vec());
        Self { url, worker, store, tools, programs, last_failure: Mutex::default() }
    }

    pub fn failed_recently(&self) -> bool {
        self.last_failure.lock().is_some_and(|time| time.elapsed() < BACKOFF)
    }

    pub async fn check(&self) -> Result<(), String> {
        self.request(WorkerRequest::Check { channel: self.url.clone() }).await
    }

    /// The versions of `tool`, the preferred one first, from an index that is younger than `max_age`.
    pub async fn versions(&self, tool: Tool, max_age: Duration, progress: Progress<'_>) -> Result<Vec<String>, String> {
        self.refresh(&self.tools, max_age, progress).await?;
        let request = WorkerRequest::ListVersions { index: self.tools.path.clone(), package: package_of(tool) };
        let mut all: Vec<String> = self.worker.run(request).await?;
        all.retain(|version| versions::is_offered(tool, version));
        all.sort_by_cached_key(|version| versions::rank(tool, version));
        Ok(all)
    }

    /// Pins the first of `versions` that fits this host. The inner error says why none does.
    pub async fn solve(
        &self,
        tool: Tool,
        mut versions: Vec<String>,
    ) -> Result<Result<PinnedToolchain, String>, String> {
        // A whole series may need a newer glibc, so later attempts take one version of each.
        let mut later = versions.split_off(versions.len().min(MAX_ATTEMPTS / 2));
        later.dedup_by_key(|version| versions::series(tool, version));
        versions.extend(later.into_iter().take(MAX_ATTEMPTS / 2));
        let (with, without) = (owned(facts(tool).extra_packages), owned(facts(tool).omitted_packages));
        let request =
            SolveRequest { index: self.tools.path.clone(), package: package_of(tool), versions, with, without };
        let solved: Result<Solution, String> = self.worker.run(WorkerRequest::Solve(request)).await?;
        Ok(solved.map(|Solution { version, packages }| PinnedToolchain {
            tool,
            version,
            at_runtime: false,
            packages,
            programs: Vec::new(),
        }))
    }

    /// The inner error says why the `specs` have no solution. `python` is the series of the interpreter, if they need one.
    pub async fn solve_programs(
        &self,
        specs: Vec<String>,
        python: Option<String>,
        progress: Progress<'_>,
    ) -> Result<Result<Vec<CondaPackage>, String>, String> {
        self.refresh(&self.programs, PROGRAMS_INDEX_MAX_AGE, progress).await?;
        progress(&format!("Choosing the packages of {}", specs.join(", ")));
        self.worker.run(WorkerRequest::SolvePrograms { index: self.programs.path.clone(), specs, python }).await
    }

    pub async fn download(&self, packages: Vec<CondaPackage>, into: &Path) -> Result<(), String> {
        self.request(WorkerRequest::Download { channel: self.url.clone(), packages, into: into.to_owned() }).await
    }

    async fn refresh(&self, extract: &IndexExtract, max_age: Duration, progress: Progress<'_>) -> Result<(), String> {
        let _refreshing = extract.refreshing.lock().await;
        if age(&extract.path).is_some_and(|age| age < max_age) {
            return Ok(());
        }
        progress("Reading the index of the toolchain channel");
        let staging = self.store.staging()?;
        let (new, index) = (staging.path.join("index"), extract.path.clone());
        let packages = extract.packages.clone();
        let (channel, reserve) = (self.url.clone(), self.store.reserve);
        self.request(WorkerRequest::FetchIndex { channel, packages, into: new.clone(), reserve }).await?;
        on_disk(move || File::open(&new)?.sync_all().and_then(|()| fs::rename(new, index))).await
    }

    async fn request(&self, request: WorkerRequest) -> Result<(), String> {
        let outcome = self.worker.run(request).await;
        *self.last_failure.lock() = outcome.is_err().then(Instant::now);
        outcome.inspect_err(|error| tracing::warn!(error, "a request to the channel failed"))
    }
}

fn owned(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn package_of(tool: Tool) -> String {
    facts(tool).package.unwrap_or_default().to_owned()
}
