//! The actions on documents.

use reqwest::Method;
use serde_json::{Map, Value, json};
use whisp_feeds::sources::couchdb::{Body, ClientError};

use super::request::{Server, database, document, flag, missing, object, optional, params, parsed, required};
use crate::definition::{Call, Outcome};

pub(super) async fn create(call: Call) -> Outcome {
    let (server, database) = (Server::of(&call).await?, database(&call)?);
    let doc = object(&call, "doc")?.ok_or_else(|| missing("doc"))?;
    server.post(database.query(params(&call)?), doc).await
}

/// Also takes `id`, so that the action can follow a change event.
pub(super) async fn read(call: Call) -> Outcome {
    let (server, database) = (Server::of(&call).await?, database(&call)?);
    let id = match optional(&call, "docid")? {
        Some(id) => id,
        None => optional(&call, "id")?.ok_or_else(|| missing("docid"))?,
    };
    server.get(document(database, &id)?.query(params(&call)?)).await
}

pub(super) async fn write(call: Call) -> Outcome {
    let (server, database) = (Server::of(&call).await?, database(&call)?);
    let mut doc = object(&call, "doc")?.ok_or_else(|| missing("doc"))?;
    if let (true, Some(id)) = (flag(&call, "overwrite"), doc.get("_id").and_then(Value::as_str)) {
        match server.send(Method::GET, document(database.clone(), id)?, Body::Empty).await {
            Ok(current) => doc.extend(current.json::<Map<String, Value>>()?.remove_entry("_rev")),
            Err(ClientError::Status { status: 404, .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    server.post(database, doc).await
}

pub(super) async fn update(call: Call) -> Outcome {
    let (server, database) = (Server::of(&call).await?, database(&call)?);
    let doc = object(&call, "doc")?.filter(|doc| doc.contains_key("_rev")).ok_or("doc and doc._rev are required.")?;
    // Without an ID the server would create a new document.
    if !doc.contains_key("_id") {
        return Err(missing("doc._id"));
    }
    server.post(database.query(params(&call)?), doc).await
}

pub(super) async fn delete(call: Call) -> Outcome {
    let server = Server::of(&call).await?;
    server.delete(document(database(&call)?, &required(&call, "docid")?)?.with("rev", required(&call, "docrev")?)).await
}

pub(super) async fn list(call: Call) -> Outcome {
    Server::of(&call).await?.rows(database(&call)?.join("_all_docs")?, &call).await
}

pub(super) async fn list_design(call: Call) -> Outcome {
    let server = Server::of(&call).await?;
    let range = database(&call)?.join("_all_docs")?.with("startkey", "\"_design/\"").with("endkey", "\"_design0\"");
    server.get(range.with("include_docs", flag(&call, "includedocs"))).await
}

pub(super) async fn bulk(call: Call) -> Outcome {
    let (server, database) = (Server::of(&call).await?, database(&call)?);
    let body = match parsed(&call, "docs")? {
        Some(Value::Array(docs)) => json!({"docs": docs}),
        _ => object(&call, "docs")?.ok_or_else(|| missing("docs"))?.into(),
    };
    let reply = server.send(Method::POST, database.join("_bulk_docs")?.query(params(&call)?), Body::Json(body)).await?;
    Ok(json!({"docs": reply.json::<Vec<Value>>()?}))
}
