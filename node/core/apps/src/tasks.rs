//! Tasks: commands that run in a version of an app. The invoker accepts, queues, places and ends them, and
//! [`TaskList`](crate::task_list::TaskList) finds and follows them.
//!
//! | module | job |
//! | --- | --- |
//! | `run` | runs the command, stops it if necessary, and makes the record |
//! | `output` | buffers the command's output for followers and for the record |
//! | `local` | the tasks of this node |
//! | `summary` | a task as the API shows it |

mod local;
pub(crate) mod output;
mod run;
pub(crate) mod summary;

pub(crate) use self::{local::LocalTasks, run::run};
pub use self::{
    output::{OutputChunk, OutputPage, OutputRead, OutputStream, Progress},
    summary::{TaskState, TaskSummary},
};
