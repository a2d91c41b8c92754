//! `/whisk.system/cloudant`: the changes feed and the actions for CouchDB and Cloudant.
//!
//! `databases`, `documents`, `attachments` and `queries` have the functions; `request` has what they share.
//!
//! Source of names, results and error texts: apache/openwhisk-package-cloudant `actions/`.

mod attachments;
mod databases;
mod documents;
mod queries;
mod request;

use whisp_public_api::packages::cloudant::{self as declared, DBNAME};

use crate::definition::{Action, Package, Parameter, Run};

const DOC: Parameter = Parameter::required("doc", "The document, as an object or JSON text");
const DOCID: Parameter = Parameter::required("docid", "The document's ID");
const DOCREV: Parameter = Parameter::required("docrev", "The document's current revision");
const DESIGN: Parameter = Parameter::required("docid", "The design document, with or without _design/");
const INDEXNAME: Parameter = Parameter::required("indexname", "The index");
const VIEWNAME: Parameter = Parameter::required("viewname", "The view");
const PARAMS: Parameter = Parameter::optional("params", "CouchDB's query parameters, as an object or JSON text");
const ATTACHMENTNAME: Parameter = Parameter::required("attachmentname", "The attachment's name");
const ATTACHMENT_UPLOAD: [Parameter; 7] = [
    DBNAME,
    DOCID,
    Parameter::optional("docrev", "The document's current revision, unless the document is new"),
    ATTACHMENTNAME,
    Parameter::required("attachment", "Text, JSON, or bytes in the form that read-attachment returns"),
    Parameter::required("contenttype", "The attachment's media type"),
    PARAMS,
];

const UPLOAD: &str =
    r#"{"dbname": "mail", "docid": "a", "attachmentname": "note", "attachment": "hi", "contenttype": "text/plain"}"#;
const WRITTEN: &str = r#"{"ok": true, "id": "a", "rev": "2-7051"}"#;
const ROWS: &str = r#"{"total_rows": 0, "rows": []}"#;

pub(super) static PACKAGE: Package = Package {
    name: declared::PACKAGE.name,
    description: "CouchDB and Cloudant databases",
    parameters: declared::PACKAGE.parameters,
    actions: &[
        Action {
            name: "changes",
            description: "Fire a trigger for each change to a database",
            parameters: declared::CHANGES,
            sample_input: r#"{"dbname": "mail", "filter": "mailbox/by_status", "query_params": {"status": "new"}}"#,
            sample_output: r#"{"dbname": "mail", "id": "a", "seq": "1-g1AA", "changes": [{"rev": "1-967a"}]}"#,
            run: Run::Feed,
        },
        Action {
            name: "create-database",
            description: "Create a database",
            parameters: &[DBNAME],
            sample_input: r#"{"dbname": "mail"}"#,
            sample_output: r#"{"ok": true}"#,
            run: Run::Function(|call| Box::pin(databases::create(call))),
        },
        Action {
            name: "read-database",
            description: "Read a database's metadata",
            parameters: &[DBNAME],
            sample_input: r#"{"dbname": "mail"}"#,
            sample_output: r#"{"db_name": "mail", "doc_count": 1}"#,
            run: Run::Function(|call| Box::pin(databases::read(call))),
        },
        Action {
            name: "delete-database",
            description: "Delete a database",
            parameters: &[DBNAME],
            sample_input: r#"{"dbname": "mail"}"#,
            sample_output: r#"{"ok": true}"#,
            run: Run::Function(|call| Box::pin(databases::delete(call))),
        },
        Action {
            name: "list-all-databases",
            description: "List the databases",
            parameters: &[],
            sample_input: "{}",
            sample_output: r#"{"all_databases": ["mail"]}"#,
            run: Run::Function(|call| Box::pin(databases::list(call))),
        },
        Action {
            name: "read-updates-feed",
            description: "Read one page of the server's database events",
            parameters: &[PARAMS],
            sample_input: r#"{"params": {"limit": 10}}"#,
            sample_output: r#"{"results": [], "last_seq": "0-g1AA"}"#,
            run: Run::Function(|call| Box::pin(databases::updates(call))),
        },
        Action {
            name: "read-changes-feed",
            description: "Read one page of a database's changes",
            parameters: &[DBNAME, PARAMS],
            sample_input: r#"{"dbname": "mail", "params": {"limit": 10}}"#,
            sample_output: r#"{"results": [], "last_seq": "0-g1AA"}"#,
            run: Run::Function(|call| Box::pin(databases::changes(call))),
        },
        Action {
            name: "create-document",
            description: "Create a document",
            parameters: &[DBNAME, DOC, PARAMS],
            sample_input: r#"{"dbname": "mail", "doc": {"_id": "a"}}"#,
            sample_output: WRITTEN,
            run: Run::Function(|call| Box::pin(documents::create(call))),
        },
        Action {
            name: "read",
            description: "Read a document",
            parameters: &[DBNAME, Parameter::required("id", "The document's ID"), PARAMS],
            sample_input: r#"{"dbname": "mail", "id": "a"}"#,
            sample_output: r#"{"_id": "a", "_rev": "1-967a"}"#,
            run: Run::Function(|call| Box::pin(documents::read(call))),
        },
        Action {
            name: "read-document",
            description: "Read a document",
            parameters: &[DBNAME, DOCID, PARAMS],
            sample_input: r#"{"dbname": "mail", "docid": "a"}"#,
            sample_output: r#"{"_id": "a", "_rev": "1-967a"}"#,
            run: Run::Function(|call| Box::pin(documents::read(call))),
        },
        Action {
            name: "write",
            description: "Create a document, or replace it with overwrite",
            parameters: &[DBNAME, DOC, Parameter::optional("overwrite", "Whether to replace the current revision")],
            sample_input: r#"{"dbname": "mail", "doc": {"_id": "a"}, "overwrite": true}"#,
            sample_output: WRITTEN,
            run: Run::Function(|call| Box::pin(documents::write(call))),
        },
        Action {
            name: "update-document",
            description: "Replace the revision of a document that its _rev names",
            parameters: &[DBNAME, DOC, PARAMS],
            sample_input: r#"{"dbname": "mail", "doc": {"_id": "a", "_rev": "1-967a"}}"#,
            sample_output: WRITTEN,
            run: Run::Function(|call| Box::pin(documents::update(call))),
        },
        Action {
            name: "delete-document",
            description: "Delete a document",
            parameters: &[DBNAME, DOCID, DOCREV],
            sample_input: r#"{"dbname": "mail", "docid": "a", "docrev": "1-967a"}"#,
            sample_output: WRITTEN,
            run: Run::Function(|call| Box::pin(documents::delete(call))),
        },
        Action {
            name: "list-documents",
            description: "List documents",
            parameters: &[DBNAME, PARAMS],
            sample_input: r#"{"dbname": "mail", "params": {"limit": 10}}"#,
            sample_output: ROWS,
            run: Run::Function(|call| Box::pin(documents::list(call))),
        },
        Action {
            name: "list-design-documents",
            description: "List design documents",
            parameters: &[DBNAME, Parameter::optional("includedocs", "Whether to include their contents")],
            sample_input: r#"{"dbname": "mail"}"#,
            sample_output: ROWS,
            run: Run::Function(|call| Box::pin(documents::list_design(call))),
        },
        Action {
            name: "manage-bulk-documents",
            description: "Create, update and delete several documents",
            parameters: &[
                DBNAME,
                Parameter::required("docs", "An array of documents, or an object with it in docs"),
                PARAMS,
            ],
            sample_input: r#"{"dbname": "mail", "docs": {"docs": [{"_id": "a"}]}}"#,
            sample_output: r#"{"docs": [{"ok": true, "id": "a", "rev": "1-967a"}]}"#,
            run: Run::Function(|call| Box::pin(documents::bulk(call))),
        },
        Action {
            name: "create-attachment",
            description: "Add an attachment to a document",
            parameters: &ATTACHMENT_UPLOAD,
            sample_input: UPLOAD,
            sample_output: WRITTEN,
            run: Run::Function(|call| Box::pin(attachments::write(call))),
        },
        Action {
            name: "read-attachment",
            description: "Read an attachment",
            parameters: &[DBNAME, DOCID, ATTACHMENTNAME, PARAMS],
            sample_input: r#"{"dbname": "mail", "docid": "a", "attachmentname": "note"}"#,
            sample_output: r#"{"type": "Buffer", "data": [104, 105], "contentType": "text/plain"}"#,
            run: Run::Function(|call| Box::pin(attachments::read(call))),
        },
        Action {
            name: "update-attachment",
            description: "Replace an attachment",
            parameters: &ATTACHMENT_UPLOAD,
            sample_input: UPLOAD,
            sample_output: WRITTEN,
            run: Run::Function(|call| Box::pin(attachments::write(call))),
        },
        Action {
            name: "delete-attachment",
            description: "Delete an attachment",
            parameters: &[DBNAME, DOCID, DOCREV, ATTACHMENTNAME, PARAMS],
            sample_input: r#"{"dbname": "mail", "docid": "a", "docrev": "1-967a", "attachmentname": "note"}"#,
            sample_output: WRITTEN,
            run: Run::Function(|call| Box::pin(attachments::delete(call))),
        },
        Action {
            name: "create-query-index",
            description: "Create a query index",
            parameters: &[DBNAME, Parameter::required("index", "The index definition")],
            sample_input: r#"{"dbname": "mail", "index": {"index": {"fields": ["status"]}}}"#,
            sample_output: r#"{"result": "created", "id": "_design/a5f4", "name": "a5f4"}"#,
            run: Run::Function(|call| Box::pin(queries::create_index(call))),
        },
        Action {
            name: "list-query-indexes",
            description: "List query indexes",
            parameters: &[DBNAME],
            sample_input: r#"{"dbname": "mail"}"#,
            sample_output: r#"{"total_rows": 0, "indexes": []}"#,
            run: Run::Function(|call| Box::pin(queries::list_indexes(call))),
        },
        Action {
            name: "delete-query-index",
            description: "Delete a query index",
            parameters: &[DBNAME, DESIGN, INDEXNAME, Parameter::required("indextype", "json or text")],
            sample_input: r#"{"dbname": "mail", "docid": "a5f4", "indexname": "a5f4", "indextype": "json"}"#,
            sample_output: r#"{"ok": true}"#,
            run: Run::Function(|call| Box::pin(queries::delete_index(call))),
        },
        Action {
            name: "exec-query-find",
            description: "Find documents with a selector",
            parameters: &[DBNAME, Parameter::required("query", "The query, with a selector")],
            sample_input: r#"{"dbname": "mail", "query": {"selector": {"status": "new"}}}"#,
            sample_output: r#"{"docs": []}"#,
            run: Run::Function(|call| Box::pin(queries::find(call))),
        },
        Action {
            name: "exec-query-search",
            description: "Query a full-text search index",
            parameters: &[DBNAME, DESIGN, INDEXNAME, Parameter::required("search", "The search, with the query in q")],
            sample_input: r#"{"dbname": "mail", "docid": "mailbox", "indexname": "text", "search": {"q": "hello"}}"#,
            sample_output: ROWS,
            run: Run::Function(|call| Box::pin(queries::search(call))),
        },
        Action {
            name: "exec-query-view",
            description: "Query a view",
            parameters: &[DBNAME, DESIGN, VIEWNAME, PARAMS],
            sample_input: r#"{"dbname": "mail", "docid": "mailbox", "viewname": "status", "params": {"key": "new"}}"#,
            sample_output: ROWS,
            run: Run::Function(|call| Box::pin(queries::view(call))),
        },
        Action {
            name: "delete-view",
            description: "Remove a view from a design document",
            parameters: &[DBNAME, DESIGN, VIEWNAME, PARAMS],
            sample_input: r#"{"dbname": "mail", "docid": "mailbox", "viewname": "by_status"}"#,
            sample_output: WRITTEN,
            run: Run::Function(|call| Box::pin(queries::delete_view(call))),
        },
    ],
};
