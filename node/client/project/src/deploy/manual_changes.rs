//! What has happened to an entity since its last deployment, as by `whisp action update` or in the dashboard.
//!
//! The entity's marker has the fingerprints of what that deployment wrote, so three versions can be compared. A part that
//! differs between the manifest and the host is an ordinary edit of the manifest if the host still has the recorded value.
//! Otherwise writing it would undo somebody's work. Inputs and annotations that no manifest has set are kept.

use std::collections::BTreeSet;

use protocol::annotations::FEED;
use serde_json::{Value, json};
use whisp_client::Error;

use super::{
    compare,
    fingerprints::{self, ANNOTATION, Fingerprints, INPUT, SECRET, STATUS},
    step::{Request, Step},
};
use crate::{
    EntityKind,
    host::{HIDDEN, Host, Parameter, Stored},
    marker::{MARKER, Marker},
    project::Entity,
};

/// An entity with more inputs gets no fingerprints, which could exceed the limit on its annotations.
pub(super) const MAX_RECORDED_INPUTS: usize = 1000;

#[derive(Default)]
pub(super) struct ManualChanges {
    /// The recorded parts that have another value now.
    edited: BTreeSet<String>,
    /// The inputs that the manifest has gained or lost since the marker was written.
    reassigned: Vec<String>,
    /// As a request has them.
    kept_inputs: Vec<Value>,
    kept_annotations: Vec<Value>,
}

impl ManualChanges {
    /// Takes what is kept out of `stored`, so that it is no difference. `inputs_digest` is the [`Marker::inputs`] of `entity`.
    pub fn find(
        host: &Host,
        entity: &Entity,
        inputs_digest: Option<String>,
        stored: &mut Stored,
    ) -> Result<Self, Error> {
        let annotations = stored.annotation_map();
        let (marker, is_deployed) = (Marker::read(annotations.get(MARKER)), annotations.contains_key(MARKER));
        let declared = fingerprints::of_inputs(&entity.parameters);
        let is_complete = marker.written.is_some() || !is_deployed;
        let recorded = match marker.written {
            Some(written) => written,
            // The manifest takes over the parts that it names, and no others.
            None if !is_deployed => declared.clone(),
            // Release 0.7 had no fingerprints, but its digest can show that the manifest's inputs are still the same.
            None if marker.inputs == inputs_digest && declared.len() <= MAX_RECORDED_INPUTS => declared.clone(),
            None => return Ok(Self::default()),
        };
        let is_edited = |(part, written): &(&String, &String)| {
            is_deployed
                && *written != HIDDEN
                && fingerprints::of_stored(stored, part).is_some_and(|now| now != **written)
        };
        let edited = recorded.iter().filter(is_edited).map(|(part, _)| part.clone()).collect();
        let mut changes = Self { edited, ..Self::default() };

        // `app_variables` does the same for apps.
        if entity.app().is_none() && entity.kind() != EntityKind::Sequence {
            let inputs = declared.keys().chain(recorded.keys().filter(|part| part.starts_with(INPUT)));
            let is_reassigned = |part: &&String| declared.contains_key(*part) != recorded.contains_key(*part);
            changes.reassigned = inputs.filter(is_reassigned).cloned().collect();
            // The parameter of a sequence only shows its components.
            let was_sequence = stored.exec["kind"] == "sequence";
            let is_foreign = |input: &mut Parameter| {
                !was_sequence
                    && !entity.parameters.contains_key(&input.key)
                    && !recorded.contains_key(&format!("{INPUT}{}", input.key))
            };
            let keys: Vec<String> = stored.parameters.extract_if(.., is_foreign).map(|input| input.key).collect();
            changes.kept_inputs = host.parameters_to_keep(entity.kind().collection(), &entity.name, &keys)?;
        }
        // The host merges the annotations of actions.
        if is_complete && entity.kind().collection() != "actions" {
            let mut keys = compare::replaced_annotations(&entity.annotations, &annotations);
            keys.retain(|key| key != FEED && !recorded.contains_key(&format!("{ANNOTATION}{key}")));
            let kept = stored.annotations.extract_if(.., |annotation| keys.contains(&annotation.key));
            changes.kept_annotations = kept.map(|it| json!({ "key": it.key, "value": it.json() })).collect();
        }
        Ok(changes)
    }

    pub fn is_edited(&self, part: &str) -> bool {
        self.edited.contains(part)
    }

    /// Treats `part` as if nobody had changed it.
    pub fn ignore(&mut self, part: &str) {
        self.edited.remove(part);
    }

    pub fn keeps_input(&self, key: &str) -> bool {
        self.kept_inputs.iter().any(|input| input["key"] == key)
    }

    /// Divides the edits of the `declared` parts into those that a write undoes, and those that the manifest now has too.
    /// `details` are the differences between the manifest and the host.
    pub fn divide(&self, declared: impl FnOnce() -> Fingerprints, details: &[String]) -> (Vec<String>, Vec<String>) {
        let declared = if self.edited.is_empty() { Fingerprints::new() } else { declared() };
        let differs = |part: &String| match part.as_str() {
            STATUS => details.iter().any(|detail| detail == "enable" || detail == "disable"),
            _ => part.starts_with(SECRET) || details.contains(part),
        };
        let edited = self.edited.iter().filter(|part| declared.contains_key(*part)).cloned();
        let (undone, mut adopted): (Vec<String>, Vec<String>) = edited.partition(differs);
        adopted.extend_from_slice(&self.reassigned);
        (undone, adopted)
    }

    pub fn warning(&self, entity: &Entity) -> Option<String> {
        let keys: Vec<&str> = self.kept_inputs.iter().filter_map(|input| input["key"].as_str()).collect();
        let (kind, name) = (entity.kind(), &entity.name);
        (!keys.is_empty()).then(|| format!("{kind} {name} keeps inputs that no manifest has set: {}", keys.join(", ")))
    }

    /// Adds what is kept to each request of `steps` that replaces the entity.
    pub fn keep_in(&self, steps: &mut [Step]) {
        for request in steps.iter_mut().flat_map(|step| &mut step.requests) {
            let (Request::Put(_, body) | Request::Build(_, body, _) | Request::RecordFeed(_, body)) = request else {
                continue;
            };
            for (member, kept) in [("parameters", &self.kept_inputs), ("annotations", &self.kept_annotations)] {
                body.get_mut(member)
                    .and_then(Value::as_array_mut)
                    .into_iter()
                    .for_each(|all| all.extend_from_slice(kept));
            }
        }
    }
}
