//! Samples the CPU time and the memory of an app's server, whose requests overlap and cannot be measured one by one.

use std::{
    convert::Infallible,
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::EntityName;
use whisp_base::clock;
use whisp_containers::{Lease, cpu_meter::CpuMeter, vitals::Vitals};
use whisp_entities::resolved::ResolvedAction;

use crate::usage::CallMeter;

const INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct ServerSampler {
    calls: CallMeter,
    namespace: EntityName,
    cpu: Option<Arc<CpuMeter>>,
    vitals: Option<Arc<Vitals>>,
}

impl ServerSampler {
    pub fn new(calls: CallMeter, namespace: EntityName, lease: &Lease) -> Self {
        Self { calls, namespace, cpu: lease.container.cpu_meter().cloned(), vitals: lease.vitals.clone() }
    }

    /// Leaves out the server's start, and adds nothing while the server is paused.
    pub async fn run(self, app: &ResolvedAction) -> Infallible {
        let Some(cpu) = &self.cpu else { return std::future::pending().await };
        let mut total = cpu.used_beyond(Duration::ZERO);
        loop {
            let began_ms = clock::unix_ms();
            tokio::time::sleep(INTERVAL).await;
            let used = cpu.used_beyond(total);
            if used.is_zero() {
                continue;
            }
            total += used;
            let peak = self.vitals.as_ref().and_then(|vitals| vitals.peak_memory(Instant::now()));
            self.calls.update_app(&self.namespace, app, began_ms, |counts| {
                counts.cpu_us += used.as_micros() as u64;
                peak.into_iter().for_each(|bytes| counts.add_memory_sample(bytes.div_ceil(1 << 20)));
            });
        }
    }
}
