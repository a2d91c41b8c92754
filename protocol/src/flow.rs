//! The position of a running sequence or composition. Both are called flows.
//!
//! A flow runs one primitive action at a time, its current *step*. The position travels with that step, so whichever
//! node runs the step also decides on the next one.

use serde::{Deserialize, Serialize};

use crate::{Activation, FullyQualifiedName, RawJson, entity::ActionLimits};

/// The sequences and compositions that enclose the current step.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Flow {
    /// The frame that invoked the current step.
    pub top: Frame,
    /// The frames around `top`, the outermost first.
    pub outer: Vec<Frame>,
    /// Steps so far, including the current one.
    pub steps: u32,
    /// Whether the outermost call was blocking, which selects the store level of the frames' records.
    pub blocking: bool,
}

impl Flow {
    /// The record so far of the sequence or composition that the caller invoked.
    pub fn outermost(&self) -> &Activation {
        &self.outer.first().unwrap_or(&self.top).record
    }
}

/// One unfinished sequence or composition.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Frame {
    /// Its record so far: `logs` names the components that have begun, and `duration_ms` sums those that have ended.
    pub record: Activation,
    pub limits: ActionLimits,
    /// The largest memory limit of its steps so far.
    pub max_memory_mb: Option<u32>,
    /// Components counted against the length limit. Nested frames count in the outermost one that shares their limit.
    pub components: u32,
    pub progress: Progress,
}

/// What a frame does with the result of its current component.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Progress {
    Sequence {
        /// The components that have not begun, the next one last.
        remaining: Vec<FullyQualifiedName>,
    },
    Composition {
        /// The conductor as it was invoked, which may be through a binding.
        conductor: FullyQualifiedName,
        /// Counted like [`Frame::components`].
        conductor_runs: u32,
        awaiting: Awaiting,
    },
}

/// Whose result a composition is waiting for.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Awaiting {
    Conductor,
    /// `state` is a JSON object to merge over the component's result.
    Component {
        state: Option<RawJson>,
    },
}
