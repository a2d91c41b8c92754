//! `/whisk.system/postgres`: a feed of row changes.

use whisp_public_api::packages::postgres as declared;

use crate::definition::{Action, Package, Run};

pub(super) static PACKAGE: Package = Package {
    name: declared::PACKAGE.name,
    description: "Row changes from PostgreSQL",
    parameters: declared::PACKAGE.parameters,
    actions: &[Action {
        name: "changes",
        description: "Fire a trigger for each inserted, updated or deleted row",
        parameters: declared::CHANGES,
        sample_input: r#"{"host": "db.example.com", "dbname": "shop", "username": "whisp", "tables": "orders"}"#,
        sample_output: r#"{"operation": "insert", "schema": "public", "table": "orders", "new": {"id": 1},
            "lsn": "0/1A2B3C8", "index": 0, "xid": 741, "commitTime": "2026-01-02T03:04:05.678901Z"}"#,
        run: Run::Feed,
    }],
};
