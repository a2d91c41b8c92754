//! Entity listing. Reads names first and then entities in batches, because a namespace can hold gigabytes.

use std::{collections::VecDeque, ops::ControlFlow};

use protocol::{
    EntityName, FullyQualifiedName,
    command::MetaKey,
    entity::{Collection, Entity},
};

use super::{Entities, EntityError};

/// Bytes of stored entities that are read at once; one larger entity is read alone.
const AT_ONCE: usize = 256 << 10;

/// Collects up to `limit` names after skipping `skip`.
#[derive(Debug)]
pub(super) struct Page {
    skip: usize,
    limit: usize,
    names: Vec<FullyQualifiedName>,
}

impl Page {
    pub fn new(skip: usize, limit: usize) -> Self {
        Self { skip, limit, names: Vec::new() }
    }

    /// Takes the next name; says when there are enough.
    pub fn next(&mut self, name: FullyQualifiedName) -> ControlFlow<()> {
        if self.skip > 0 {
            self.skip -= 1;
        } else if self.names.len() < self.limit {
            self.names.push(name);
        }
        if self.names.len() >= self.limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    pub fn names(self) -> Vec<FullyQualifiedName> {
        self.names
    }
}

impl Entities {
    /// One page of the names in a namespace's `collection`, newest first.
    pub async fn list(
        &self,
        namespace: EntityName,
        collection: Collection,
        skip: usize,
        limit: usize,
    ) -> Result<Vec<FullyQualifiedName>, EntityError> {
        self.reading(move |entities| {
            let mut page = Page::new(skip, limit);
            entities.0.meta.visit_names(&namespace, collection, None, &mut |name| page.next(name))?;
            Ok(page.names())
        })
        .await
    }

    /// The number of entities in a namespace's `collection`.
    pub async fn count(&self, namespace: EntityName, collection: Collection) -> Result<u64, EntityError> {
        self.reading(move |entities| Ok(entities.0.meta.count(&namespace, collection, None)?)).await
    }

    /// Reads one batch from the front of `names` and returns it with the remaining names. Skips deleted entities.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub async fn first_of(
        &self,
        mut names: VecDeque<FullyQualifiedName>,
    ) -> Result<(Vec<Entity>, VecDeque<FullyQualifiedName>), EntityError> {
        self.reading(move |entities| {
            let (mut found, mut bytes) = (Vec::new(), 0);
            while bytes < AT_ONCE
                && let Some(name) = names.pop_front()
            {
                if let Some(stored) = entities.0.meta.get(&MetaKey::Entity(name.clone()))? {
                    bytes += stored.value.len();
                    found.push(super::decode(&name, &stored.value)?);
                }
            }
            Ok((found, names))
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use protocol::{EntityName, EntityPath};

    use super::*;

    #[test]
    fn a_page_begins_and_ends_where_it_says() {
        let part = |text: &str| EntityName::new(text).unwrap();
        let home = EntityPath { namespace: part("ns"), package: None };
        let name = |number: usize| FullyQualifiedName::new(home.clone(), part(&format!("a{number}")));
        for (skip, limit, expected) in
            [(0, 2, vec![0, 1]), (3, 2, vec![3, 4]), (4, 9, vec![4]), (9, 1, vec![]), (0, 0, vec![])]
        {
            let mut page = Page::new(skip, limit);
            let _ = (0..5).try_for_each(|number| page.next(name(number)));
            assert_eq!(page.names(), expected.into_iter().map(name).collect::<Vec<_>>(), "{skip} {limit}");
        }
    }
}
