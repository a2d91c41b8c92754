//! The released encoding of what a container runs, for the structs that cannot gain a field.
//!
//! The kind of a [`Need`](crate::Need) has the prefixes `app/`, `files/` and `pinned/`, in this order. A
//! [`ContainerSpec`] has the same kind, except that a variable in its environment stands for `files/`.

use crate::{
    backend::{ContainerRequest, ContainerSpec},
    workload::Workload,
};

const KIND_PREFIX: &str = "app/";
const LARGE_FILES_PREFIX: &str = "files/";
const PINNED_PREFIX: &str = "pinned/";
const HAS_LARGE_FILES: &str = "__WHISP_LARGE_FILES";

/// What the prefixes of a kind say.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct KindTraits {
    pub is_app: bool,
    pub has_own_runtime: bool,
    pub has_large_files: bool,
}

/// Splits the kind of a need into the action's kind and its traits.
pub(crate) fn decode(kind: &str) -> (&str, KindTraits) {
    let (kind, is_app) = strip(kind, KIND_PREFIX);
    let (kind, has_large_files) = strip(kind, LARGE_FILES_PREFIX);
    let (kind, has_own_runtime) = strip(kind, PINNED_PREFIX);
    (kind, KindTraits { is_app, has_own_runtime, has_large_files })
}

/// The inverse of [`decode`].
pub(crate) fn encode(kind: &str, traits: KindTraits) -> String {
    let app = if traits.is_app { KIND_PREFIX } else { "" };
    let files = if traits.has_large_files { LARGE_FILES_PREFIX } else { "" };
    let pinned = if traits.has_own_runtime { PINNED_PREFIX } else { "" };
    [app, files, pinned, kind].concat()
}

/// `kind` without `prefix`, and whether it had it.
fn strip<'a>(kind: &'a str, prefix: &str) -> (&'a str, bool) {
    kind.strip_prefix(prefix).map_or((kind, false), |rest| (rest, true))
}

impl ContainerRequest {
    /// The kind as an encoded [`ContainerSpec`] has it, and as released messages show it.
    pub(crate) fn prefixed_kind(&self) -> String {
        let (is_app, has_own_runtime) = (self.workload.is_app(), self.has_own_runtime);
        encode(&self.spec.kind, KindTraits { is_app, has_own_runtime, has_large_files: false })
    }
}

/// A spec does not tell tasks and workers from servers, which backends start alike.
impl From<ContainerSpec> for ContainerRequest {
    fn from(mut spec: ContainerSpec) -> Self {
        let (kind, traits) = decode(&spec.kind);
        spec.kind = kind.to_owned();
        let has_marker = spec.env.iter().any(|(name, _)| name == HAS_LARGE_FILES);
        spec.env.retain(|(name, _)| name != HAS_LARGE_FILES);
        Self {
            spec,
            workload: if traits.is_app { Workload::Server } else { Workload::Function },
            has_own_runtime: traits.has_own_runtime,
            has_large_files: traits.has_large_files || has_marker,
        }
    }
}

impl From<ContainerRequest> for ContainerSpec {
    fn from(request: ContainerRequest) -> Self {
        let mut spec = Self { kind: request.prefixed_kind(), ..request.spec };
        if request.has_large_files {
            spec.env.push((HAS_LARGE_FILES.to_owned(), "true".to_owned()));
        }
        spec
    }
}

#[cfg(test)]
mod tests {
    use protocol::ByteSize;

    use super::*;

    #[test]
    fn needs_and_specs_keep_the_released_encoding() {
        let own = ("OWN".to_owned(), "1".to_owned());
        let marker = ("__WHISP_LARGE_FILES".to_owned(), "true".to_owned());
        let plain = ContainerSpec {
            name: "wsk0_1_guest_hello".to_owned(),
            kind: "go:1.20".to_owned(),
            image: None,
            memory: ByteSize::mib(256),
            env: vec![own.clone()],
        };
        for (workload, has_own_runtime, has_large_files, need_kind, spec_kind) in [
            (Workload::Function, false, false, "go:1.20", "go:1.20"),
            (Workload::Function, true, false, "pinned/go:1.20", "pinned/go:1.20"),
            (Workload::Function, false, true, "files/go:1.20", "go:1.20"),
            (Workload::Function, true, true, "files/pinned/go:1.20", "pinned/go:1.20"),
            (Workload::Server, false, false, "app/go:1.20", "app/go:1.20"),
            (Workload::Task, true, false, "app/pinned/go:1.20", "app/pinned/go:1.20"),
        ] {
            let traits = KindTraits { is_app: workload.is_app(), has_own_runtime, has_large_files };
            assert_eq!(encode("go:1.20", traits), need_kind);
            assert_eq!(decode(need_kind), ("go:1.20", traits));

            let request = ContainerRequest { spec: plain.clone(), workload, has_own_runtime, has_large_files };
            let encoded = ContainerSpec::from(request);
            let env = if has_large_files { vec![own.clone(), marker.clone()] } else { vec![own.clone()] };
            assert_eq!((encoded.kind.as_str(), &encoded.env), (spec_kind, &env));

            let decoded = ContainerRequest::from(encoded);
            assert_eq!((&decoded.spec.kind, &decoded.spec.env), (&plain.kind, &plain.env));
            assert_eq!(decoded.workload.is_app(), workload.is_app());
            assert_eq!((decoded.has_own_runtime, decoded.has_large_files), (has_own_runtime, has_large_files));
        }
    }
}
