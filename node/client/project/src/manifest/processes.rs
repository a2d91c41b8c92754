//! An app's keys for its release command, its workers and how its containers stop.

use protocol::app::processes::{check_command, check_worker_name};
use whisp_client::units;

use super::{Reader, fields::Fields};
use crate::{
    bundle::processes::{ProcessFlags, parse_duration},
    yaml::{Entry, Node},
};

impl Reader<'_> {
    pub(super) fn processes(&mut self, fields: &Fields<'_>) -> ProcessFlags {
        let expected = "a duration such as `30s`, `10m` or `2h`";
        let megabytes = "a size in whole megabytes, such as `512MB` or `1GB`";
        let always_on = self.boolean(fields.get("always-on"));
        let mut flags = ProcessFlags {
            always_on: always_on == Some(true),
            no_always_on: always_on == Some(false),
            close_streams: self.flag(fields.get("close-streams")),
            stop_grace_ms: self.parsed(fields.get("stop-grace"), expected, |text| parse_duration(text).ok()),
            task_timeout_ms: self.parsed(fields.get("task-timeout"), expected, |text| parse_duration(text).ok()),
            task_memory_mb: self.parsed(fields.get("task-memory"), megabytes, |text| units::megabytes(text).ok()),
            worker_memory_mb: self.parsed(fields.get("worker-memory"), megabytes, |text| units::megabytes(text).ok()),
            ..ProcessFlags::default()
        };
        if let Some(node) = fields.get("release") {
            flags.release = self.process_command(node);
            flags.no_release = flags.release.is_none();
        }
        for Entry { key, at, value } in self.entries(fields.get("workers"), "`workers`") {
            if let Err(cause) = check_worker_name(key) {
                self.error(at, cause);
            }
            match self.process_command(value) {
                Some(command) => flags.workers.push((key.clone(), command)),
                None => flags.no_workers.push(key.clone()),
            }
        }
        flags
    }

    /// A command as it was written, for the shell to expand. `false` removes the Procfile's.
    fn process_command(&mut self, node: &Node) -> Option<String> {
        let value = node.to_json();
        match value.as_str().map(check_command) {
            Some(Err(cause)) => self.error(&node.at, cause),
            None if value != false => {
                self.error(
                    &node.at,
                    "expected a shell command, or `false`; `whisp app scale` sets the number of workers",
                );
            }
            _ => {}
        }
        value.as_str().map(str::to_owned)
    }
}
