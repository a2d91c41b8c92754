//! What an update with new code, or a new image, keeps of the stored action. The host replaces `exec` as a whole.

use std::path::Path;

use serde_json::Value;
use whisp_plan::settings::family;

use super::{Put, declared_runtime};
use crate::{
    Collection, Error, LargeCode,
    commands::entity::{Entity, Target},
    image::FILES_ANNOTATION,
    source,
};

const IMAGE_KIND: &str = "blackbox";

impl Put {
    /// Completes `--kind`, `--docker` and `--main` with the choices of the `stored` action, unless the source is in another
    /// language.
    pub(super) fn keep_runtime(&mut self, target: &Target, stored: &Entity) -> Result<(), Error> {
        let path = self.source.as_deref().map(Path::new);
        let detected = path.and_then(source::expected_kind);
        if let Some(path) = path.filter(|_| self.kind.is_none() && self.docker.is_none() && !self.native) {
            if stored.exec.kind == IMAGE_KIND {
                if path.is_dir() && stored.annotation::<Value>(FILES_ANNOTATION).is_some() {
                    return Err(Error::Usage(format!(
                        "'{}' runs in an uploaded image; repeat --dockerfile or --image-archive, or replace the image with --kind",
                        target.name.relative()
                    )));
                }
                self.docker.clone_from(&stored.exec.image);
            } else if let Some(detected) = detected.filter(|kind| family(kind) == family(&stored.exec.kind))
                && is_users_choice(target, stored, path, detected)?
            {
                self.kind = Some(stored.exec.kind.clone());
            }
        }
        let kind =
            if self.docker.is_some() || self.native { Some(IMAGE_KIND) } else { self.kind.as_deref().or(detected) };
        if self.main.is_none() && kind.is_none_or(|kind| family(kind) == family(&stored.exec.kind)) {
            self.main.clone_from(&stored.exec.main);
        }
        Ok(())
    }
}

/// The code that the `stored` action's image runs, for an update that names only another image.
pub(super) fn code(target: &Target, stored: &Entity) -> Result<Option<String>, Error> {
    if stored.exec.kind != IMAGE_KIND {
        return Ok(None);
    }
    let reply = LargeCode(&target.client).get(&target.name.route(Collection::Actions)).map_err(target.unable("get"))?;
    Ok(reply.json::<Entity>()?.exec.code)
}

/// Whether the stored kind is one that `detected`, its language's default, would not give, and that suits the code at `path`.
fn is_users_choice(target: &Target, stored: &Entity, path: &Path, detected: &str) -> Result<bool, Error> {
    let kind = stored.exec.kind.as_str();
    if declared_runtime::of(path, detected).is_some_and(|declared| declared.check(kind).is_err()) {
        return Ok(false);
    }
    Ok(declared_runtime::default_kind(&target.client, detected)?.is_some_and(|default| default != kind))
}
