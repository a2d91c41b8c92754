//! The hash of what an action's containers start with, which selects their pool.
//!
//! Gossip names a pool by a hash that includes this one, so all releases must compute the same values.

use protocol::{FullyQualifiedName, Revision, entity::Parameters};
use whisp_base::stable_hash::StableHasher;

/// Hashes the keys and values of the init parameters.
pub(crate) fn of_parameters(parameters: &Parameters) -> u64 {
    let variables = parameters.0.iter().filter(|parameter| parameter.init);
    variables
        .fold(StableHasher::new(), |hasher, variable| hasher.str(&variable.key).str(variable.value.as_str()))
        .finish()
}

/// Adds the binding that decides on the code's access to state.
pub(crate) fn with_binding(environment: u64, binding: Option<&FullyQualifiedName>) -> u64 {
    StableHasher::new().u64(environment).option(binding, StableHasher::name).finish()
}

/// Adds the revisions of the action's secrets.
pub(crate) fn with_secrets(environment: u64, revisions: &[Revision]) -> u64 {
    let hasher = StableHasher::new().u64(environment);
    revisions.iter().fold(hasher, |hasher, revision| hasher.u64(revision.0)).finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hashes_are_frozen() {
        let parameters =
            r#"[{"key":"A","value":"x","init":true},{"key":"b","value":2},{"key":"C","value":3,"init":true}]"#;
        assert_eq!(of_parameters(&serde_json::from_str(parameters).unwrap()), 0xc525_b382_2470_cada);
        assert_eq!(of_parameters(&Parameters::default()), 0xd1fb_a762_150c_532c);
        let binding = FullyQualifiedName::parse("guest/bound").unwrap();
        assert_eq!(with_binding(9, Some(&binding)), 0xdf01_240b_1a41_7d4d);
        assert_eq!(with_binding(9, None), 0x3a48_113d_dbc9_0c95);
        assert_eq!(with_secrets(9, &[Revision(4), Revision(5)]), 0xb1b5_f802_dc52_3d86);
    }
}
