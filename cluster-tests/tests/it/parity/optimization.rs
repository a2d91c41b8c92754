//! The optimizations. The settings that belong to a function are in [`Function::definition`].

use super::{
    function::{Function, MEMORY_MB},
    run::{CALLERS, Call, ROUNDS, Run},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Optimization {
    Prewarming,
    Pause,
    CompileCache,
    ClassArchive,
    Fork,
}

impl Optimization {
    /// The configuration of a node that prewarms or pauses only if that is the `optimization`.
    pub fn node_config(optimization: Option<Self>, function: Function) -> String {
        let prewarm = match optimization {
            Some(Self::Prewarming) => {
                format!("{{ kind = '{}', memory = '{MEMORY_MB}MB', count = {CALLERS} }}", function.kind())
            }
            _ => String::new(),
        };
        let pause_grace = if optimization == Some(Self::Pause) { "200ms" } else { "0s" };
        let downloads = function == Function::BuiltNodeJs;
        format!(
            "[containers]\nprewarm = [{prewarm}]\npause_grace = '{pause_grace}'\n[toolchains]\ndownload = {downloads}\n"
        )
    }

    /// The number of calls in `run` that show its effect.
    pub fn calls_affected(self, run: &Run) -> usize {
        let count = |shows_it: fn(&Call) -> bool| run.calls().filter(|call| shows_it(call)).count();
        match self {
            Self::Prewarming => run.prewarmed_starts,
            Self::Pause => run.paused_between_rounds,
            Self::CompileCache => count(|call| call.logs().iter().any(|line| line.contains("index.js was accepted"))),
            Self::ClassArchive => count(|call| call.result()["hasArchive"] == true),
            Self::Fork => count(|call| call.result()["isFork"] == true),
        }
    }

    pub fn calls_to_affect(self, function: Function) -> usize {
        match self {
            Self::Prewarming | Self::Pause | Self::CompileCache => CALLERS,
            Self::Fork if function.prevents_forks() => 0,
            Self::ClassArchive | Self::Fork => CALLERS * ROUNDS,
        }
    }
}
