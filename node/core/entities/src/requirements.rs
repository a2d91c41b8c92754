//! What a node must have to run an action, apart from its kind and memory. No I/O.
//!
//! Source of the annotations: apache/openwhisk `ContainerManager.scala`, `schedule`.

use std::{collections::BTreeSet, fmt};

use protocol::{
    NodeId, RawJson,
    built::BuildRecord,
    entity::{Action, Exec, Parameters},
};
pub use whisp_cluster::roster::KEY_SETTING;
use whisp_cluster::roster::Roster;
use whisp_containers::kinds::BUILTIN;
use whisp_plan::uploaded_image::UploadedImage;

const TAGS: &str = "invoker-resources";
const STRICT_POLICY: &str = "invoker-resources-strict-policy";
/// Begins a list of tags that was stored at feature level 5 or later. Earlier releases ignored the annotation, and stored
/// it without white space.
const ACTIVATED: &str = "[ ";

/// For one node or action.
pub const MAX_TAGS: usize = 16;
const MAX_LABEL: usize = 63;
pub const LABEL_RULE: &str = "1 to 63 letters, digits and characters of ._-:/=";

/// Whether `text` can be a tag or a zone.
pub fn is_label(text: &str) -> bool {
    (1..=MAX_LABEL).contains(&text.len()) && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-:/=".contains(c))
}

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
        let mut preferred: Vec<_> = tags_of(action).unwrap_or_default().into_iter().map(NodeRequirement::Tag).collect();
        let is_activated = action.annotations.get(TAGS).is_some_and(|tags| tags.as_str().starts_with(ACTIVATED));
        if is_activated && is_strict(action) == Ok(true) {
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
    tags_of(action) != Ok(Vec::new())
}

/// Validates the annotations of an action that is being stored, and lets their strict policy apply.
pub(crate) fn activate_tags(action: &mut Action) -> Result<(), String> {
    let tags = tags_of(action)?;
    if tags.is_empty() {
        return Ok(());
    }
    if matches!(action.exec, Exec::Sequence { .. }) {
        return Err(format!("The annotation '{TAGS}' does not apply to a sequence; set it on the components."));
    }
    is_strict(action)?;
    action.annotations.set(TAGS, RawJson::checked(&serde_json::json!(tags).to_string().replacen('[', ACTIVATED, 1)));
    Ok(())
}

fn tags_of(action: &Action) -> Result<Vec<String>, String> {
    let Some(value) = action.annotations.get(TAGS) else { return Ok(Vec::new()) };
    let is_valid = |tags: &Vec<String>| tags.len() <= MAX_TAGS && tags.iter().all(|tag| is_label(tag));
    value.read().ok().filter(is_valid).ok_or_else(|| {
        format!(
            "The annotation '{TAGS}' must be an array such as [\"gpu\"], with at most {MAX_TAGS} tags of {LABEL_RULE}."
        )
    })
}

fn is_strict(action: &Action) -> Result<bool, String> {
    let policy = action.annotations.get(STRICT_POLICY).map_or(Ok(true), RawJson::read);
    policy.map_err(|_| format!("The annotation '{STRICT_POLICY}' must be true or false."))
}

#[cfg(test)]
mod tests {
    use protocol::{FullyQualifiedName, built, entity::SemVer, limits::SystemLimits};
    use whisp_cluster::roster::{NodeLabels, NodeProfile};

    use super::{NodeRequirement::*, *};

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
