//! Notes which project without a name was deployed last.
//!
//! Such a project is known by its packages, so a checkout that adds, removes or renames one has a record of its own. The
//! record of the other checkout then tells of a deployment that may no longer be the project's last.

use whisp_client::Error;
use whisp_public_api::bodies::last_deployment::LastDeployment;

use super::{RecordPlace, project_key, stage_name};
use crate::{Project, host::Host, marker};

/// A record that a stage's projects without a name share. Its ID is the key of the last one's own record.
pub(in crate::deploy) struct LastUnnamed {
    place: RecordPlace,
    own_key: String,
    /// What [`Self::claim`] has replaced.
    displaced: Option<LastDeployment>,
}

impl LastUnnamed {
    /// `None` if `project` has a name.
    pub fn of(host: &Host, project: &Project) -> Option<Self> {
        project.declared_name.is_none().then(|| Self {
            place: RecordPlace::at(host, &marker::digest("", &("last unnamed", stage_name(project)))),
            own_key: project_key(project),
            displaced: None,
        })
    }

    pub fn is_this_project(&self, host: &Host) -> Result<bool, Error> {
        Ok(self.place.read(host)?.is_some_and(|last| last.id == self.own_key))
    }

    pub(super) fn claim(&mut self, host: &Host) -> Result<(), Error> {
        self.displaced = self.place.read(host)?;
        self.place.write(host, &LastDeployment { id: self.own_key.clone(), finished: true, ..Default::default() })
    }

    /// For a deployment that has left no change.
    pub(super) fn give_back(&self, host: &Host) -> Result<(), Error> {
        match &self.displaced {
            Some(displaced) if self.is_this_project(host)? => self.place.write(host, displaced),
            _ => Ok(()),
        }
    }
}
