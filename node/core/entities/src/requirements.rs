//! What a node must have to run an action, apart from its kind and memory. No I/O.

use std::{collections::BTreeSet, fmt};

use protocol::{
    NodeId,
    built::BuildRecord,
    entity::{Action, Exec, Parameters},
};
pub use whisp_cluster::roster::KEY_SETTING;
use whisp_cluster::roster::Roster;
use whisp_containers::kinds::BUILTIN;
use whisp_plan::uploaded_image::UploadedImage;
use whisp_public_api::settings::{Annotated, tags::StoredTags};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeRequirement {
    RunsCode,
    Tag(String),
    Architecture(String),
    /// Every node meets it if none has the key, so that the activation fails with that cause.
    ParameterKey(String),
}

impl NodeRequirement {
    pub fn is_met_by(&self, roster: &Roster, node: NodeId) -> bool {
        let labels = roster.labels(node);
        match self {
            Self::RunsCode => labels.role.runs_code(),
            Self::Tag(tag) => labels.tags.contains(tag),
            Self::Architecture(built_for) => labels.architecture.as_ref().is_none_or(|own| own == built_for),
            Self::ParameterKey(id) => roster.agrees(node, &[KEY_SETTING, id].concat()),
        }
    }
}

impl fmt::Display for NodeRequirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RunsCode => f.write_str("the role 'all' or 'compute'"),
            Self::Tag(tag) => write!(f, "the tag '{tag}'"),
            Self::Architecture(built_for) => write!(f, "the architecture {built_for}"),
            Self::ParameterKey(id) => write!(f, "the parameter key '{id}'"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeRequirements {
    pub strict: Vec<NodeRequirement>,
    /// These apply only while some node meets them all.
    pub preferred: Vec<NodeRequirement>,
}

impl NodeRequirements {
    /// `parameters` includes those of the action's package and binding.
    pub(crate) fn of(action: &Action, parameters: &Parameters) -> Self {
        let mut strict = Vec::from_iter((action.exec.kind() != BUILTIN).then_some(NodeRequirement::RunsCode));
        let StoredTags { tags, are_required } = StoredTags::of(&action.annotations).unwrap_or_default();
        let mut preferred: Vec<_> = tags.into_iter().map(NodeRequirement::Tag).collect();
        if are_required {
            strict.append(&mut preferred);
        }
        strict.extend(BuildRecord::of(action).and_then(|build| build.architecture).map(NodeRequirement::Architecture));
        let image = UploadedImage::of(action);
        strict.extend(image.map(|image| NodeRequirement::Architecture(image.node_architecture().to_owned())));
        let keys: BTreeSet<&String> = parameters.0.iter().filter_map(|it| it.encryption.as_ref()).collect();
        strict.extend(keys.into_iter().cloned().map(NodeRequirement::ParameterKey));
        Self { strict, preferred }
    }
}

/// Whether `action` has the annotation, even with a value that its next update will refuse.
pub fn names_tags(action: &Action) -> bool {
    StoredTags::of(&action.annotations).is_none_or(|stored| !stored.tags.is_empty())
}

/// Validates the annotations of an action that is being stored, and lets their strict policy apply.
pub(crate) fn activate_tags(action: &mut Action) -> Result<(), String> {
    let entity = if matches!(action.exec, Exec::Sequence { .. }) { Annotated::Sequence } else { Annotated::Function };
    StoredTags::activate(entity, &mut action.annotations)
}

#[cfg(test)]
mod tests {
    use protocol::{FullyQualifiedName, built, entity::SemVer, limits::SystemLimits};
    use whisp_cluster::roster::{NodeLabels, NodeProfile};

    use whisp_public_api::settings::tags::MAX_TAGS;

    use super::{NodeRequirement::*, *};

    const TAGS: &str = "invoker-resources";
    const STRICT_POLICY: &str = "invoker-resources-strict-policy";

    fn action(tags: &str, policy: &str) -> Action {
        let FullyQualifiedName { path, name } = FullyQualifiedName::parse("guest/f").unwrap();
        let annotations =
            format!(r#"[{{"key":"{TAGS}","value":{tags}}},{{"key":"{STRICT_POLICY}","value":{policy}}}]"#);
        Action {
            path,
            name,
            version: SemVer::FIRST,
            publish: false,
            exec: Exec::Blackbox { image: "image".to_owned(), main: None, code: None },
            parameters: Parameters::default(),
            annotations: Parameters::from_json(serde_json::from_str(&annotations).unwrap()).unwrap(),
            limits: SystemLimits::default().standard(),
            updated_ms: 0,
        }
    }

    fn of(action: &Action) -> NodeRequirements {
        NodeRequirements::of(action, &action.parameters)
    }

    #[test]
    fn stored_tags_are_preferences_until_an_update_with_the_strict_policy() {
        let preference = NodeRequirements { strict: vec![RunsCode], preferred: vec![Tag("gpu".to_owned())] };
        let (mut strict, mut lenient) = (action(r#"[ "gpu"]"#, "true"), action(r#"["gpu"]"#, "false"));
        assert_eq!(of(&strict), preference);
        assert_eq!([&mut strict, &mut lenient].map(activate_tags), [Ok(()), Ok(())]);
        assert_eq!(of(&strict).strict, [RunsCode, Tag("gpu".to_owned())]);
        assert_eq!(of(&lenient), preference);
    }

    #[test]
    fn invalid_annotations_are_refused() {
        let many = format!("{:?}", ["a"; MAX_TAGS + 1]);
        for (tags, policy) in [(r#""gpu""#, "true"), (r#"["a b"]"#, "true"), (&many, "true"), (r#"["a"]"#, r#""no""#)] {
            assert!(activate_tags(&mut action(tags, policy)).unwrap_err().contains(TAGS), "{tags} {policy}");
        }
    }

    #[test]
    fn a_build_runs_only_on_its_architecture() {
        let (mut built, mut roster) = (action("[]", "true"), Roster::default());
        let record = BuildRecord { architecture: Some("aarch64".to_owned()), ..BuildRecord::default() };
        built.annotations.set(built::ANNOTATION, record.to_annotation());
        for (architecture, runs) in [("aarch64", true), ("x86_64", false)] {
            let labels = NodeLabels { architecture: Some(architecture.to_owned()), ..NodeLabels::default() };
            roster.set_profile(NodeId(1), NodeProfile { labels, ..NodeProfile::default() });
            assert_eq!(of(&built).strict.iter().all(|it| it.is_met_by(&roster, NodeId(1))), runs);
        }
    }
}
