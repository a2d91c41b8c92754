//! Finds out whether this node can create containers at all.
//!
//! A failed creation may be the fault of one image or kind, so it only starts a trial: a container without code, of a
//! kind that has worked. Trials repeat while they fail, because the node then gets no work that would show a recovery.

use std::time::Duration;

use parking_lot::Mutex;
use protocol::ByteSize;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use whisp_base::task::{self, boxed};

use crate::{
    Pools,
    backend::{ContainerRequest, ContainerSpec, CreateError},
};

/// The pause after each trial.
const TRIAL_INTERVAL: Duration = Duration::from_secs(1);
const TRIAL_TIMEOUT: Duration = Duration::from_secs(30);
const TRIAL_MEMORY: ByteSize = ByteSize::mib(256);
/// How long an activation whose container failed waits for the trial.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum Health {
    #[default]
    Working,
    /// A trial is due.
    Suspect,
    /// Trials fail. The text is the error of the last one.
    Failing(String),
}

#[derive(Default)]
pub(crate) struct CreationHealth {
    health: watch::Sender<Health>,
    /// The kinds whose creation last succeeded and last failed.
    kinds: Mutex<[Option<String>; 2]>,
}

/// The kind of `request`, if it can serve as a trial. A custom image cannot, because its failure may be the fault of
/// its user. Nor can a container of an app or with its own runtime, because it starts its process only after its
/// creation.
pub(crate) fn trial_kind(request: &ContainerRequest) -> Option<String> {
    let starts_later = request.workload.is_app() || request.has_own_runtime;
    (request.spec.image.is_none() && !starts_later).then(|| request.spec.kind.clone())
}

impl CreationHealth {
    /// Records the outcome of a creation. `kind` is the result of [`trial_kind`].
    pub fn record(&self, kind: Option<String>, error: Option<&CreateError>) {
        match error {
            None if kind.is_some() => {
                self.kinds.lock()[0] = kind;
                self.set(Health::Working);
            }
            None | Some(CreateError::Developer(_)) => {}
            Some(CreateError::Platform(_) | CreateError::NeedsCache) => {
                if kind.is_some() {
                    self.kinds.lock()[1] = kind;
                }
                self.health.send_if_modified(|health| {
                    let was_working = *health == Health::Working;
                    if was_working {
                        *health = Health::Suspect;
                    }
                    was_working
                });
            }
        }
    }

    fn set(&self, new: Health) {
        self.health.send_if_modified(|health| {
            match (&*health, &new) {
                (Health::Working | Health::Suspect, Health::Failing(error)) => tracing::error!(
                    error,
                    "this node cannot create containers; it passes work to other nodes until it can"
                ),
                (Health::Failing(_), Health::Working) => {
                    tracing::info!("this node can create containers again");
                }
                _ => {}
            }
            std::mem::replace(health, new) != *health
        });
    }
}

impl Pools {
    /// Whether trials fail. The call is cheap.
    pub fn cannot_create(&self) -> bool {
        matches!(*self.inner.creation.health.borrow(), Health::Failing(_))
    }

    /// Why trials fail, if they do.
    pub fn creation_error(&self) -> Option<String> {
        match &*self.inner.creation.health.borrow() {
            Health::Failing(error) => Some(error.clone()),
            Health::Working | Health::Suspect => None,
        }
    }

    /// Like [`Self::cannot_create`], after the trial that a failed creation has started.
    pub async fn trial_fails(&self) -> bool {
        let health = &self.inner.creation.health;
        // Without a receiver, nothing runs trials.
        if !health.is_closed() {
            let _ = timeout(VERDICT_TIMEOUT, health.subscribe().wait_for(|health| *health != Health::Suspect)).await;
        }
        self.cannot_create()
    }

    /// Reports a failure to start the server of an app. `kind` is `None` for an image.
    pub fn app_start_failed(&self, kind: Option<&str>, error: &CreateError) {
        self.inner.creation.record(kind.map(str::to_owned), Some(error));
    }

    /// Runs trials when they are due. Returns once the pools are closed.
    #[boxed]
    pub async fn run_trials(self) {
        let mut health = self.inner.creation.health.subscribe();
        for number in 0.. {
            if health.wait_for(|health| *health != Health::Working).await.is_err() || self.is_closed() {
                return;
            }
            self.inner.creation.set(self.trial(number).await);
            sleep(TRIAL_INTERVAL).await;
        }
    }

    /// The node works if any kind does.
    async fn trial(&self, number: u64) -> Health {
        let backend = self.inner.backend.clone();
        let offered = task::blocking(move || backend.kinds()).await.unwrap_or_default();
        let mut kinds: Vec<String> = self.inner.creation.kinds.lock().iter().flatten().cloned().collect();
        kinds.dedup();
        let mut health = Health::Working;
        for (index, kind) in kinds.into_iter().filter(|kind| offered.contains(kind)).enumerate() {
            let name = format!("wsk{}_0_trial_{number}_{index}", self.inner.config.node.0);
            let spec =
                ContainerSpec { name, kind, image: None, memory: TRIAL_MEMORY, env: self.inner.config.env.clone() };
            health = match timeout(TRIAL_TIMEOUT, self.inner.backend.start(ContainerRequest::function(spec))).await {
                Ok(Ok(container)) => {
                    container.destroy().await;
                    return Health::Working;
                }
                Ok(Err(CreateError::Developer(_))) => return Health::Working,
                Ok(Err(error)) => Health::Failing(error.to_string()),
                Err(_elapsed) => Health::Failing(format!("no container was created within {TRIAL_TIMEOUT:?}")),
            };
        }
        health
    }
}
