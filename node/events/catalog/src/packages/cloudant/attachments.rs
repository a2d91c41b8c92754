//! The actions on attachments. Bytes are in the JSON form of a Node.js `Buffer`, which OpenWhisk's action returns.

use reqwest::{Method, header::HeaderValue};
use serde::Deserialize;
use serde_json::json;
use whisp_feeds::sources::couchdb::{Body, Target};

use super::request::{Server, database, document, member, missing, optional, params, required};
use crate::{
    definition::{Call, Failure, Outcome},
    http::MAX_RESPONSE,
};

/// A byte takes up to four characters in the result.
const MAX_ATTACHMENT: usize = MAX_RESPONSE / 4 - 1024;

pub(super) async fn write(call: Call) -> Outcome {
    let (server, target) = (Server::of(&call).await?, attachment(&call)?);
    let data = match call.get("attachment").ok_or_else(|| missing("attachment"))? {
        buffer if buffer["type"] == "Buffer" => {
            Vec::deserialize(&buffer["data"]).map_err(|_| "attachment.data must be an array of bytes.")?
        }
        _ => call.verbatim("attachment").unwrap_or_default().into_bytes(),
    };
    let content_type = required(&call, "contenttype")?;
    HeaderValue::from_str(&content_type).map_err(|_| "contenttype is not a valid header value.")?;
    server.object(Method::PUT, target, Body::Bytes { content_type, data }).await
}

pub(super) async fn read(call: Call) -> Outcome {
    let reply = Server::of(&call).await?.send(Method::GET, attachment(&call)?, Body::Empty).await?;
    if reply.data.len() > MAX_ATTACHMENT {
        return Err(Failure::new(format!("The attachment is larger than {MAX_ATTACHMENT} bytes.")));
    }
    Ok(json!({"type": "Buffer", "data": reply.data, "contentType": reply.content_type}))
}

pub(super) async fn delete(call: Call) -> Outcome {
    let (server, target) = (Server::of(&call).await?, attachment(&call)?);
    required(&call, "docrev")?;
    server.delete(target).await
}

fn attachment(call: &Call) -> Result<Target, Failure> {
    let document = document(database(call)?, &required(call, "docid")?)?;
    let mut query = params(call)?;
    if let Some(revision) = optional(call, "docrev")? {
        query.retain(|(name, _)| name != "rev");
        query.push(("rev".into(), revision));
    }
    Ok(member(document, &required(call, "attachmentname")?)?.query(query))
}
