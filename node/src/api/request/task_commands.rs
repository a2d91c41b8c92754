//! Hides the command of `whisp app run` from keys below deployer. It is its caller's input, and can hold a password.
//! The commands of releases and schedules belong to the app, like its code.

use protocol::{Activation, app::processes::RUN, task::Task};
use whisp_apps::tasks::TaskSummary;
use whisp_entities::auth::Role;

const HIDDEN: &str = "(hidden)";

pub(crate) fn hide_in_task(role: Role, task: &mut TaskSummary) {
    if role < Role::Deployer && task.process == RUN {
        HIDDEN.clone_into(&mut task.command);
    }
}

pub(crate) fn hide_in_records<'a>(role: Role, records: impl IntoIterator<Item = &'a mut Activation>) {
    if role >= Role::Deployer {
        return;
    }
    for record in records {
        if let Some(task) = Task::of(record).filter(|task| task.process == RUN) {
            let hidden = Task { command: HIDDEN.to_owned(), ..task }.annotation();
            record.annotations.set(hidden.key, hidden.value);
        }
    }
}
