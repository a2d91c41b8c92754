//! Samples the CPU time and the memory of an app's server, whose requests overlap and cannot be measured one by one.

use std::{convert::Infallible, time::Duration};

use protocol::EntityName;
use whisp_base::clock;
use whisp_containers::app::AppServer;
use whisp_entities::resolved::ResolvedAction;

use whisp_records::usage::CallMeter;

const INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct ServerSampler {
    calls: CallMeter,
    namespace: EntityName,
}

impl ServerSampler {
    pub fn new(calls: CallMeter, namespace: EntityName) -> Self {
        Self { calls, namespace }
    }

    /// Leaves out the server's start, and adds nothing while the server is paused.
    pub async fn run(self, app: &ResolvedAction, server: &AppServer) -> Infallible {
        let Some(cpu) = server.cpu_meter().await else { return std::future::pending().await };
        let mut total = cpu.used_beyond(Duration::ZERO);
        loop {
            let began_ms = clock::unix_ms();
            tokio::time::sleep(INTERVAL).await;
            let used = cpu.used_beyond(total);
            if used.is_zero() {
                continue;
            }
            total += used;
            let peak = server.peak_memory().await;
            self.calls.update_app(&self.namespace, app, began_ms..clock::unix_ms(), |counts| {
                counts.cpu_us += used.as_micros() as u64;
                peak.into_iter().for_each(|bytes| counts.add_memory_sample(bytes.div_ceil(1 << 20)));
            });
        }
    }
}
