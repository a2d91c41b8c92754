//! `s3`: buckets of Amazon S3 and compatible servers.

use whisp_feeds::sources::s3::actions::{self, Operation};
use whisp_public_api::packages::s3::{self as declared, PREFIX};

use crate::definition::{Action, Call, Failure, Outcome, Package, Parameter, Run};

const KEY: Parameter = Parameter::required("key", "The object's key");
const ENCODING: Parameter = Parameter::optional("encoding", "Of the body: utf8 (default) or base64");

pub(super) static PACKAGE: Package = Package {
    name: declared::PACKAGE.name,
    description: "Objects in S3-compatible buckets",
    parameters: declared::PACKAGE.parameters,
    actions: &[
        Action {
            name: "changes",
            description: "Fires a trigger for each created, changed or deleted object",
            parameters: declared::CHANGES,
            sample_input: r#"{"bucket": "photos", "prefix": "uploads/"}"#,
            sample_output: r#"{"event": "created", "bucket": "photos", "key": "uploads/cat.png", "size": 5120,
                "etag": "49f68a5c8493ec2c0bf489821c21fc3b", "lastModified": "2026-01-02T03:04:05Z"}"#,
            run: Run::Feed,
        },
        Action {
            name: "read",
            description: "Returns an object of up to 750,000 bytes",
            parameters: &[KEY, ENCODING],
            sample_input: r#"{"bucket": "notes", "key": "a.txt"}"#,
            sample_output: r#"{"key": "a.txt", "body": "hi", "encoding": "utf8", "contentType": "text/plain", "size": 2,
                "etag": "49f68a5c8493ec2c0bf489821c21fc3b"}"#,
            run: Run::Function(|call| Box::pin(run(Operation::Read, call))),
        },
        Action {
            name: "write",
            description: "Creates or replaces an object",
            parameters: &[
                KEY,
                Parameter::required("body", "The contents; a value other than a string is written as JSON"),
                ENCODING,
                Parameter::optional("contentType", "The object's media type"),
            ],
            sample_input: r#"{"bucket": "notes", "key": "a.txt", "body": "hi"}"#,
            sample_output: r#"{"key": "a.txt", "size": 2, "etag": "49f68a5c8493ec2c0bf489821c21fc3b"}"#,
            run: Run::Function(|call| Box::pin(run(Operation::Write, call))),
        },
        Action {
            name: "list",
            description: "Returns one page of objects",
            parameters: &[
                PREFIX,
                Parameter::optional("delimiter", "Group keys into prefixes that end with this, such as /"),
                Parameter::optional("limit", "The size of the page, up to 1000; default 500"),
                Parameter::optional("cursor", "From the previous page"),
            ],
            sample_input: r#"{"bucket": "notes", "delimiter": "/"}"#,
            sample_output: r#"{"objects": [{"key": "a.txt", "size": 2, "etag": "49f68a5c8493ec2c0bf489821c21fc3b",
                "lastModified": "2026-01-02T03:04:05Z"}], "prefixes": ["old/"], "cursor": null}"#,
            run: Run::Function(|call| Box::pin(run(Operation::List, call))),
        },
        Action {
            name: "delete",
            description: "Deletes an object, if it exists",
            parameters: &[KEY],
            sample_input: r#"{"bucket": "notes", "key": "a.txt"}"#,
            sample_output: r#"{"key": "a.txt"}"#,
            run: Run::Function(|call| Box::pin(run(Operation::Delete, call))),
        },
        Action {
            name: "presign",
            description: "Returns a URL with which anyone can download or upload an object for a while",
            parameters: &[
                KEY,
                Parameter::optional("method", "GET (default), PUT, HEAD or DELETE"),
                Parameter::optional("expiresIn", "Seconds, up to 604800; default 900"),
            ],
            sample_input: r#"{"bucket": "notes", "key": "a.txt", "method": "PUT"}"#,
            sample_output: r#"{"key": "a.txt", "method": "PUT", "expiresIn": 900,
                "url": "https://notes.s3.us-east-1.amazonaws.com/a.txt?X-Amz-Algorithm=AWS4-HMAC-SHA256"}"#,
            run: Run::Function(|call| Box::pin(run(Operation::Presign, call))),
        },
    ],
};

async fn run(operation: Operation, call: Call) -> Outcome {
    actions::run(operation, &call.with_texts(&["key", "body", "prefix", "delimiter", "cursor"])).await.map_err(Failure)
}
