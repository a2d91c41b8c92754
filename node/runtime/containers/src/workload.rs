//! The classes of work that containers run.

/// What a container runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Workload {
    /// An action behind the action-proxy contract.
    Function,
    /// The HTTP server of an app.
    Server,
    /// A command of an app that runs to completion.
    Task,
    /// A command of an app that is kept running.
    Worker,
}

impl Workload {
    /// Whether the container runs a process of an app instead of an action proxy.
    pub fn is_app(self) -> bool {
        self != Self::Function
    }

    /// Whether the container runs one command and serves no requests.
    pub fn is_command(self) -> bool {
        matches!(self, Self::Task | Self::Worker)
    }
}
