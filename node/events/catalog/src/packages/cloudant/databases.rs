//! The actions on whole databases.

use reqwest::Method;
use serde_json::{Value, json};
use whisp_feeds::sources::couchdb::{Body, Target};

use super::request::{Server, database, params};
use crate::definition::{Call, Outcome};

pub(super) async fn create(call: Call) -> Outcome {
    Server::of(&call).await?.object(Method::PUT, database(&call)?, Body::Empty).await
}

pub(super) async fn read(call: Call) -> Outcome {
    Server::of(&call).await?.get(database(&call)?).await
}

pub(super) async fn delete(call: Call) -> Outcome {
    Server::of(&call).await?.delete(database(&call)?).await
}

pub(super) async fn list(call: Call) -> Outcome {
    let reply = Server::of(&call).await?.send(Method::GET, Target::new("_all_dbs")?, Body::Empty).await?;
    Ok(json!({"all_databases": reply.json::<Vec<Value>>()?}))
}

pub(super) async fn updates(call: Call) -> Outcome {
    Server::of(&call).await?.get(Target::new("_db_updates")?.query(params(&call)?)).await
}

pub(super) async fn changes(call: Call) -> Outcome {
    Server::of(&call).await?.get(database(&call)?.join("_changes")?.query(params(&call)?)).await
}
