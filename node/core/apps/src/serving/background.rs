//! Keeps a container busy while a handler works on after its response, as with `waitUntil`.
//!
//! The launchers of the forms `fetch` and `asgi` announce such work in a response's header, and the proxy then asks for
//! its end on the same connection. A connection that closes first, as when the visitor leaves, needs another one.

use std::time::Duration;

use bytes::Bytes;
use protocol::app::Form;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};
use whisp_base::task;

use super::{Apps, Target, upstream::Slot};

pub const WAIT_UNTIL: &str = "x-whisp-wait-until";
/// In place of an ID, it names the work of the closed connections that nobody has asked about.
const ABANDONED: &str = "abandoned";
/// A request that ends this close to its timeout has timed out. The proxy's clock starts a little earlier.
const TIMEOUT_MARGIN: Duration = Duration::from_millis(100);

/// Asks the launcher to answer once the work `id` is done.
pub fn wait_until_request(id: &str) -> Bytes {
    format!("GET / HTTP/1.1\r\nhost: localhost\r\n{WAIT_UNTIL}: {id}\r\n\r\n").into()
}

/// The work that a request may leave behind.
pub(super) struct BackgroundWork {
    apps: Apps,
    timeout: Duration,
}

impl BackgroundWork {
    /// `None` if the app has no launcher that knows of such work.
    pub fn of(apps: &Apps, target: &Target) -> Option<Self> {
        let has_launcher = matches!(target.app.form, Form::Fetch | Form::Asgi);
        has_launcher.then(|| Self { apps: apps.clone(), timeout: target.timeout() })
    }

    /// Whether work may follow the response that begins with `bytes`.
    pub fn is_announced(bytes: &[u8]) -> bool {
        let mut head = bytes.split(|byte| *byte == b'\n').take_while(|line| *line != b"\r");
        head.any(|line| line.starts_with(WAIT_UNTIL.as_bytes()))
    }

    /// Whether a handler that has not answered after `waited` has had its time.
    pub fn is_overdue(&self, waited: Duration) -> bool {
        waited + TIMEOUT_MARGIN >= self.timeout
    }

    /// Holds `slot` until the work is done, for up to the app's timeout.
    pub fn hold(self, slot: Slot) {
        let runtime = self.apps.0.context.background.clone();
        task::spawn_on(&runtime, async move {
            let Some(_connection) = self.apps.0.connections.try_reserve("", 1) else { return };
            let answered = async {
                let mut stream = slot.connect().await?;
                stream.write_all(&wait_until_request(ABANDONED)).await?;
                stream.read_u8().await
            };
            // After any outcome, the container may be paused.
            let _ = timeout(self.timeout, answered).await;
        });
    }
}
