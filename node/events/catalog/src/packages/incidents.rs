//! `/whisk.system/incidents`: a feed of the namespace's failures and recoveries.

use whisp_public_api::packages::incidents as declared;

use crate::definition::{Action, Package, Run};

pub(super) static PACKAGE: Package = Package {
    name: declared::PACKAGE.name,
    description: "Failures and recoveries in the namespace",
    parameters: declared::PACKAGE.parameters,
    actions: &[Action {
        name: "changes",
        description: "Fire a trigger when background work, a feed, a rollout, an app or a worker fails or recovers",
        parameters: declared::CHANGES,
        sample_input: "{}",
        sample_output: r#"{"id": 1, "status": "failing", "namespace": "guest", "kind": "work", "name": "report",
            "summary": "The action report failed 3 times.", "count": 3, "since": 1767323045678, "last": 1767323046012,
            "message": "connection refused"}"#,
        run: Run::Feed,
    }],
};
