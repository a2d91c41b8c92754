//! Recognizes how Node.js and the package managers say that they have reached a limit.

/// V8 aborts with this message if it reaches its heap limit before the sandbox reaches its memory limit.
pub const V8_OUT_OF_MEMORY: &str = "JavaScript heap out of memory";

/// A resource that a job's tools have run out of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Exhausted {
    Heap,
    Disk,
}

impl Exhausted {
    /// The resource that a job's `output` names.
    pub fn named_in(output: &str) -> Option<Self> {
        let output = output.to_lowercase();
        let signs = [("heap out of memory", Self::Heap), ("enospc", Self::Disk), ("no space left", Self::Disk)];
        signs.into_iter().find(|(sign, _)| output.contains(sign)).map(|(_, resource)| resource)
    }
}
