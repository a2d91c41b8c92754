//! Builds and uploads the images of a project. Only the finished image shows whether its entity has changed.

use std::borrow::Cow;

use whisp_client::{
    Error,
    image::{FILES_ANNOTATION, Image},
};

use super::plan::Planner;
use crate::{
    host::Stored,
    project::{Entity, Spec},
};

impl Planner<'_> {
    /// The own image of `entity`, if it has one. A plan that will not be executed gets only a preview.
    pub(super) fn image(&self, entity: &Entity, stored: Option<&Stored>) -> Result<Option<Image>, Error> {
        let Some(source) = entity.own_image() else { return Ok(None) };
        let image = if self.is_applied && self.problems.is_empty() {
            let previous = stored.and_then(|stored| stored.annotation_map().remove(FILES_ANNOTATION));
            source.upload(&self.host.client, previous.as_ref(), self.no_cache)
        } else {
            source.preview(&self.host.client)
        };
        image.map(Some).map_err(|error| error.context(&entity.name))
    }

    /// A plain action with its own image in place.
    pub(super) fn with_image<'e>(&self, entity: &'e Entity, stored: Option<&Stored>) -> Result<Cow<'e, Entity>, Error> {
        let Some(image) = self.image(entity, stored)? else { return Ok(Cow::Borrowed(entity)) };
        let mut entity = entity.clone();
        entity.annotations.insert(FILES_ANNOTATION.to_owned(), image.files);
        if let Spec::Action(action) = &mut entity.spec {
            action.image = Some(image.name);
        }
        Ok(Cow::Owned(entity))
    }
}
