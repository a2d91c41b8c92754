//! Makes the deployments of one project take turns. The host lets a lock expire, so a thread renews it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::{self, RecvTimeoutError, Sender},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use serde_json::json;
use whisp_client::{Client, Error, Route, output, platform};

use crate::{Project, host::Host, marker};

/// A fifth of the time for which the host grants a lock.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const WAIT_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const HELD_BY_ANOTHER: u16 = 409;

/// Dropping it releases the lock. The default is no lock.
#[derive(Default)]
pub(crate) struct DeploymentLock {
    /// The thread ends when the sender is dropped.
    renewal: Option<(Sender<()>, JoinHandle<()>)>,
    is_lost: Arc<AtomicBool>,
}

impl DeploymentLock {
    /// Waits for the lock of `project`. There is none for wskdeploy, on OpenWhisk, or below feature level 8. Projects without
    /// a name share one, because nothing tells them apart.
    pub fn acquire(host: &Host, project: &Project) -> Result<Self, Error> {
        if platform::is_wsk() || !host.shows_own_parameters {
            return Ok(Self::default());
        }
        let name = marker::digest("", &project.declared_name);
        let holder = format!("{:032x}", rand::random::<u128>());
        let route = Route::new(["namespaces", &host.namespace, "deployment-locks"]);
        let route = route.query("name", name).query("holder", holder);
        let (deadline, mut is_first) = (Instant::now() + WAIT_TIMEOUT, true);
        loop {
            match host.client.put(&route, &json!({})) {
                Ok(_) => return Ok(Self::renewed(host.client.clone(), route)),
                Err(error) if error.lacks_route() => return Ok(Self::default()),
                Err(error) if error.status() == Some(HELD_BY_ANOTHER) && Instant::now() < deadline => {}
                Err(error) => return Err(error.context("nothing was changed, because the project cannot be locked")),
            }
            if std::mem::take(&mut is_first) {
                output::stderr_line("Waiting for another deployment of this project to end.");
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn renewed(client: Client, route: Route) -> Self {
        let ((stop, stopped), is_lost) = (mpsc::channel(), Arc::new(AtomicBool::new(false)));
        let lost = Arc::clone(&is_lost);
        let thread = thread::spawn(move || {
            while stopped.recv_timeout(RENEWAL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                // The deployment's own requests report an outage.
                if client.put(&route, &json!({})).is_err_and(|error| error.status() == Some(HELD_BY_ANOTHER)) {
                    return lost.store(true, Ordering::SeqCst);
                }
            }
            // If this fails, the lock expires.
            let _ = client.delete(&route);
        });
        Self { renewal: Some((stop, thread)), is_lost }
    }

    /// # Errors
    /// If the lock has expired, as while this machine slept, and another deployment has taken it.
    pub fn check(&self) -> Result<(), Error> {
        if self.is_lost.load(Ordering::SeqCst) {
            return Err(Error::Failed("another deployment of this project has begun; deploy again".to_owned()));
        }
        Ok(())
    }
}

impl Drop for DeploymentLock {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.renewal.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}
