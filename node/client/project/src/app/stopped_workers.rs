//! The hint about workers that a deployment does not start.

use protocol::app::processes::AppProcesses;
use whisp_client::output;
use whisp_plan::shell;

use crate::host::{self, Host};

/// After a deployment, says how to start the workers that are scaled to 0.
pub(crate) fn note(host: &Host, app: &str, processes: &AppProcesses) {
    if processes.workers.is_empty() {
        return;
    }
    let scale = match host.client.get(&host::route("scales", &host.own(app))) {
        Ok(scale) => scale,
        Err(error) => return output::warning(format_args!("cannot tell whether the workers of {app} run: {error}")),
    };
    let is_stopped = |name: &&String| scale["workers"][name.as_str()]["count"].as_u64().unwrap_or(0) == 0;
    let counts: Vec<String> = processes.workers.keys().filter(is_stopped).map(|name| format!("{name}=1")).collect();
    if !counts.is_empty() {
        let command = format!("whisp app scale {} {}", shell::quote(app), counts.join(" "));
        output::stderr_line(&output::clean(&format!("Workers begin at 0. To start them, run `{command}`.")));
    }
}
