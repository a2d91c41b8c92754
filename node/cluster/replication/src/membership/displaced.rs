//! Recognizes a member that lost its disk and, lacking `--join`, has founded an empty cluster at its old address.

use std::ops::ControlFlow;

use whisp_transport::peers::ForeignCaller;

use crate::raft::Groups;

/// The namespace of the built-in packages, which every new cluster has.
const CATALOG: &str = "whisk.system";

impl Groups {
    /// The node that expects a member of its own cluster here, if this cluster [is unused](Self::is_unused). A cluster
    /// with data, such as a restored one, must keep serving whoever calls it. Cheap without such a caller.
    pub fn displaced_cluster(&self) -> Option<ForeignCaller> {
        self.peers().foreign_caller().filter(|_| self.is_unused())
    }

    /// Whether no other node has ever joined this cluster, and no user has an entity in it. False on a disk error.
    pub fn is_unused(&self) -> bool {
        if !self.node_table().is_ok_and(|table| table.value.0.len() == 1) {
            return false;
        }
        let mut is_used = false;
        let visited = self.store().meta().visit_entities(&mut |name, _| {
            is_used = name.path.namespace.as_str() != CATALOG;
            if is_used { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        visited.is_ok() && !is_used
    }
}
