//! `/whisk.system/state`: a feed of changes to the namespace's state.

use whisp_public_api::packages::state as declared;

use crate::definition::{Action, Package, Run};

pub(super) static PACKAGE: Package = Package {
    name: declared::PACKAGE.name,
    description: "Changes to the namespace's key-value store",
    parameters: declared::PACKAGE.parameters,
    actions: &[Action {
        name: "changes",
        description: "Fire a trigger for each key under a prefix that is written, deleted or expires",
        parameters: declared::CHANGES,
        sample_input: r#"{"prefix": "order."}"#,
        sample_output: r#"{"key": "order.42", "operation": "put", "etag": "\"7\"", "size": 4, "time": 1767323045678,
            "depth": 1}"#,
        run: Run::Feed,
    }],
};
