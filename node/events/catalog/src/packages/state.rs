//! `/whisk.system/state`: a feed of changes to the namespace's state.

use crate::definition::{Action, Package, Parameter, Run};

pub(super) static PACKAGE: Package = Package {
    name: "state",
    description: "Changes to the namespace's key-value store",
    parameters: &[],
    actions: &[Action {
        name: "changes",
        description: "Fire a trigger for each key under a prefix that is written, deleted or expires",
        parameters: &[
            Parameter::required("prefix", "The beginning of the keys to watch; empty for all"),
            Parameter::optional("includeValue", "Whether events carry values of up to 16 KB; default false"),
        ],
        sample_input: r#"{"prefix": "order."}"#,
        sample_output: r#"{"key": "order.42", "operation": "put", "etag": "\"7\"", "size": 4, "time": 1767323045678,
            "depth": 1}"#,
        run: Run::Feed,
    }],
};
