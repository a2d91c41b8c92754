//! `whisp dev`: deploys a project on every save and prints its logs, on a throwaway node or on the user's host.
//!
//! | Module | Job |
//! | --- | --- |
//! | `arguments` | The flags |
//! | `session` | The loop that deploys and prints logs |
//! | `local`, `local_node` | The throwaway node, and what it needs from the server's program |
//! | `remote` | `--remote` |
//! | `watch` | Changes to the project's files |

mod arguments;
#[cfg(target_os = "linux")]
mod local;
mod local_node;
mod remote;
mod session;
mod watch;

use whisp_client::Error::{OutputClosed, Usage};
pub(crate) use whisp_client::signals;

pub use self::{
    arguments::Arguments,
    local_node::{LocalNode, ReadState, SavedKey},
};
use crate::Error;

const NO_LOCAL_NODE: &str = "`whisp dev` needs a local node, and this program is only the client; \
    to deploy every save to your host, run `whisp dev --remote NAMESPACE`";

pub fn run(arguments: Arguments, local_node: Option<LocalNode>) -> Result<(), Error> {
    arguments.check().map_err(Usage)?;
    let done = match (arguments.remote.clone(), local_node) {
        (Some(namespace), _) => remote::run(&arguments, &namespace),
        #[cfg(target_os = "linux")]
        (None, Some(local_node)) => local::run(arguments, local_node),
        (None, _) => Err(Usage(NO_LOCAL_NODE.to_owned()).into()),
    };
    match done {
        Err(Error::Client(OutputClosed)) => Ok(()),
        other => other,
    }
}
