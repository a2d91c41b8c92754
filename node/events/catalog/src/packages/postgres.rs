//! `/whisk.system/postgres`: a feed of row changes.

use crate::definition::{Action, Package, Parameter, Run};

pub(super) static PACKAGE: Package = Package {
    name: "postgres",
    description: "Row changes from PostgreSQL",
    parameters: &[
        Parameter::required("host", "The server's host name or IP address").bind_time(),
        Parameter::optional("port", "The server's port; default 5432").bind_time(),
        Parameter::required("dbname", "The database").bind_time(),
        Parameter::required("username", "A role with the REPLICATION attribute").bind_time(),
        Parameter::optional("password", "The role's password").bind_time().secret(),
        Parameter::optional("sslMode", "disable, prefer, require, verify-ca or verify-full").bind_time(),
        Parameter::optional("caCertificate", "A private certificate authority, as PEM text").bind_time(),
    ],
    actions: &[Action {
        name: "changes",
        description: "Fire a trigger for each inserted, updated or deleted row",
        parameters: &[
            Parameter::optional("tables", "The tables to watch, as an array or a comma-separated list"),
            Parameter::optional("operations", "Some of insert, update, delete and truncate; default all"),
            Parameter::optional("publication", "An existing publication, instead of tables and operations"),
            Parameter::optional("pollInterval", "Milliseconds between checks for changes; default 500"),
        ],
        sample_input: r#"{"host": "db.example.com", "dbname": "shop", "username": "whisp", "tables": "orders"}"#,
        sample_output: r#"{"operation": "insert", "schema": "public", "table": "orders", "new": {"id": 1},
            "lsn": "0/1A2B3C8", "index": 0, "xid": 741, "commitTime": "2026-01-02T03:04:05.678901Z"}"#,
        run: Run::Feed,
    }],
};
