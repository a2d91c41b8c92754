//! Validates and looks up the annotation `ordered` of rules. A trigger's links lack it, so fires get it from a cache.

use protocol::{
    FullyQualifiedName,
    entity::{Entity, Parameters},
    ordering::rule::RuleOrdering,
};
use whisp_public_api::settings::{self, Annotated, Subject};

use super::{Entities, EntityError, Source, cache::ReadCache};

const CACHED_RULES: usize = 20_000;

#[derive(Debug)]
pub(super) struct RuleOrderingCache(pub ReadCache<FullyQualifiedName, Option<RuleOrdering>>);

impl Default for RuleOrderingCache {
    fn default() -> Self {
        Self(ReadCache::new(CACHED_RULES))
    }
}

impl Entities {
    /// How the rule `name` orders its activations. An annotation that an earlier release stored applies from feature
    /// level 4.
    ///
    /// # Errors
    /// 404 if the rule was deleted after its trigger was read. Running it unordered could overtake its earlier work.
    pub async fn rule_ordering(&self, name: &FullyQualifiedName) -> Result<Option<RuleOrdering>, EntityError> {
        let ordering = match self.0.caches.rule_ordering.0.get(name) {
            Some(cached) => cached,
            None => {
                let name = name.clone();
                self.reading(move |entities| entities.read_rule_ordering(name)).await?
            }
        };
        Ok(ordering)
    }

    fn read_rule_ordering(&self, name: FullyQualifiedName) -> Result<Option<RuleOrdering>, EntityError> {
        let cache = &self.0.caches.rule_ordering.0;
        let ticket = cache.begin();
        let Some((_, Entity::Rule(rule))) = self.0.meta.entity(&name)? else { return Err(EntityError::missing()) };
        let ordering = RuleOrdering::of(&rule.annotations);
        cache.insert(ticket, name.clone(), ordering.clone(), vec![name], 1);
        Ok(ordering)
    }

    /// Rejects the `annotations` of a request if `ordered` is invalid.
    pub(super) fn check_rule_ordering(&self, annotations: &Parameters) -> Result<(), EntityError> {
        settings::check(&Subject::new(Annotated::Rule, annotations)).map_err(EntityError::bad_request)
    }
}
