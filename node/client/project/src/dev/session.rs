//! The loop of `whisp dev`: deploys after each change, and prints logs in between.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::{Duration, Instant},
};

use protocol::app::processes::RELEASE;
use serde_json::json;
use whisp_client::{
    commands::logs::{Activation, Follower, LiveLogs},
    output,
    output::BuildOutput,
    secrets,
};

use super::{arguments::Arguments, watch::Watch};
use crate::{Deployer, Error, Project, Report, app::ingress, host::Host};

/// Ends the reloading of a manifest whose list of files never settles.
const MAX_LOADS: usize = 5;
/// Per save. A host that answers may still fail one request every time, as when a proxy cuts off a large upload.
const MAX_RETRIES: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// What differs between a throwaway node and a remote host.
pub(super) trait Target {
    /// The interval between requests for logs. A change to a file ends the wait early.
    const LOG_POLL: Duration;

    /// The project, and the paths on which it depends.
    fn load(&self) -> (Result<LoadedProject, Error>, Vec<PathBuf>);

    /// Deploys `project`, and prints each change.
    fn deploy(&mut self, host: &Host, deployer: &mut Deployer, project: &mut Project) -> Result<Report, Error>;

    /// Whether the deployment that failed with `error` should be repeated once the host answers.
    fn is_outage(&self, _host: &Host, _error: &whisp_client::Error) -> bool {
        false
    }

    fn print(&mut self, live: &mut LiveLogs, activation: &Activation) -> Result<(), whisp_client::Error> {
        live.print(activation)
    }

    /// Reports the outcome of a poll of the logs. An error ends the session.
    fn check(&mut self, host: &Host, polled: Result<(), whisp_client::Error>) -> Result<(), Error>;

    fn is_stopping(&self) -> bool {
        false
    }
}

pub(super) struct LoadedProject {
    pub project: Project,
    /// The values that `.env` files have for the secrets that the manifest names.
    pub secrets: BTreeMap<String, String>,
    pub warnings: Vec<String>,
}

pub(super) struct Session<T> {
    host: Host,
    target: T,
    deployer: Deployer,
    watch: Watch,
    /// What the last load read or looked for.
    paths: Vec<PathBuf>,
    /// The URLs and warnings of the last deployment, which are not printed again.
    shown: Vec<String>,
    /// Whether the last deployment failed.
    is_broken: bool,
    has_deployed: bool,
    /// The secrets that existed before the last deployment.
    secrets: BTreeSet<String>,
    /// The secrets that were set from `.env`. Setting one again would replace its containers.
    imported_secrets: BTreeMap<String, String>,
    /// Set if an outage failed the last deployment.
    retry: Option<Retry>,
    has_live_logs: bool,
}

#[derive(Clone, Copy)]
struct Retry {
    number: u32,
    due: Instant,
}

impl<T: Target> Session<T> {
    pub fn new(mut host: Host, target: T, arguments: &Arguments) -> Self {
        let detail = if arguments.connection.verbose { BuildOutput::All } else { BuildOutput::Summary };
        host.client = host.client.with_build_output(detail);
        let mut deployer = Deployer::with_safety(host.client.clone(), arguments.safety());
        deployer.accepts_losses = arguments.accepts_losses();
        Self {
            deployer,
            host,
            target,
            watch: arguments.watch(),
            paths: Vec::new(),
            shown: Vec::new(),
            is_broken: false,
            has_deployed: false,
            secrets: BTreeSet::new(),
            imported_secrets: BTreeMap::new(),
            retry: None,
            has_live_logs: true,
        }
    }

    /// Runs until the target stops.
    pub fn run(mut self) -> Result<(), Error> {
        let mut follower = Follower::from_now(&self.host.client, None)?;
        // A deployment prints the output of its release command itself.
        let mut live = LiveLogs::from_now().without_process(RELEASE);
        let mut has_changed = true;
        while !self.target.is_stopping() {
            if has_changed {
                self.redeploy(0)?;
            }
            let polled = self.print_logs(&mut follower, &mut live);
            let has_answered = polled.is_ok();
            self.target.check(&self.host, polled)?;
            if let Some(retry) = self.retry.filter(|retry| has_answered && retry.due <= Instant::now()) {
                self.redeploy(retry.number)?;
            }
            has_changed = self.watch.changed(T::LOG_POLL) || self.is_broken && self.refresh_secrets();
        }
        Ok(())
    }

    /// Returns whether a secret was added or removed, which may have repaired a failed deployment.
    fn refresh_secrets(&mut self) -> bool {
        // The next deployment or poll of the logs reports a node that does not answer.
        secrets::names(&self.host.client).is_ok_and(|names| std::mem::replace(&mut self.secrets, names) != self.secrets)
    }

    /// Reports a failed deployment and carries on, so that the user can fix the cause.
    fn redeploy(&mut self, retries: u32) -> Result<(), Error> {
        let began = Instant::now();
        self.retry = None;
        self.refresh_secrets();
        match self.load()?.and_then(|project| self.deploy(project, began)) {
            Ok(()) => self.is_broken = false,
            Err(closed @ Error::Client(whisp_client::Error::OutputClosed)) => return Err(closed),
            Err(_) if self.target.is_stopping() => {}
            Err(Error::Client(error)) if retries < MAX_RETRIES && self.target.is_outage(&self.host, &error) => {
                self.is_broken = true;
                self.retry = Some(Retry { number: retries + 1, due: Instant::now() + RETRY_DELAY });
                error.report();
                output::stderr_line("The deployment is repeated when the host answers.");
            }
            Err(error) => {
                self.is_broken = true;
                error.report();
                output::stderr_line("Waiting for a fix. What was deployed before keeps running.");
            }
        }
        Ok(())
    }

    /// Reads the project while all its files are watched, so that no save is missed. The outer error is fatal.
    fn load(&mut self) -> Result<Result<LoadedProject, Error>, Error> {
        let mut loads = 0;
        loop {
            let cannot_watch = |error| Error::Failed(format!("cannot watch the project's files: {error}"));
            if let Some(warning) = self.watch.set(&self.paths).map_err(cannot_watch)? {
                output::warning(warning);
            }
            let (project, paths) = self.target.load();
            loads += 1;
            if paths == self.paths || loads == MAX_LOADS {
                return Ok(project);
            }
            self.paths = paths;
        }
    }

    fn import_secrets(&mut self, values: BTreeMap<String, String>) -> Result<(), Error> {
        for (name, value) in values {
            if self.imported_secrets.get(&name) != Some(&value) {
                // The file keeps the values, and the running version may predate the code that they are meant for.
                let route = secrets::route().join(&name).query("force", true);
                let stored = self.host.client.put(&route, &json!({ "value": value }));
                stored.map_err(|error| error.context(format_args!("cannot set the secret {name} from .env")))?;
                output::line(&format!("set secret {name} from .env"))?;
                self.secrets.insert(name.clone());
                self.imported_secrets.insert(name, value);
            }
        }
        Ok(())
    }

    fn deploy(&mut self, loaded: LoadedProject, began: Instant) -> Result<(), Error> {
        let LoadedProject { mut project, secrets, warnings: file_warnings } = loaded;
        // They come first, because a missing variable may fail the deployment.
        file_warnings.iter().filter(|warning| !self.shown.contains(warning)).for_each(output::warning);
        self.import_secrets(secrets)?;
        let report = self.target.deploy(&self.host, &mut self.deployer, &mut project)?;

        let warnings: Vec<String> = project.warnings().iter().map(ToString::to_string).chain(report.warnings).collect();
        let urls: Vec<String> = report.urls.iter().map(|it| format!("  {}  {}", it.name, it.url)).collect();
        let access = ingress::read_all(&self.host, &project)?;
        let access: Vec<String> = access.into_iter().map(|note| note.text).collect();
        let is_new = |line: &&String| !self.shown.contains(line);
        warnings.iter().filter(is_new).for_each(output::warning);
        urls.iter().filter(is_new).try_for_each(|line| output::line(&output::clean(line)))?;
        access.iter().filter(is_new).for_each(|line| output::stderr_line(line));
        self.shown = [file_warnings, warnings, urls, access].concat();
        let is_first = !std::mem::replace(&mut self.has_deployed, true);
        if is_first || !report.changes.is_empty() || self.is_broken {
            output::ok(format_args!("deployed {} in {}ms", output::bold(project.name()), began.elapsed().as_millis()))?;
        }
        Ok(())
    }

    fn print_logs(&mut self, follower: &mut Follower, live: &mut LiveLogs) -> Result<(), whisp_client::Error> {
        let client = &self.host.client;
        let lacks_live_logs = match self.has_live_logs.then(|| live.poll(client)) {
            Some(Err(error)) if error.is_not_found() => true,
            Some(Err(error)) => return Err(error),
            Some(Ok(())) | None => false,
        };
        follower.poll(client, |activation: &Activation| self.target.print(live, activation))?;
        // Only now, because a proxy may answer every request with 404 while its host is down.
        if lacks_live_logs {
            output::warning("this host has no live logs, so output appears when an activation has ended");
            self.has_live_logs = false;
        }
        Ok(())
    }
}
