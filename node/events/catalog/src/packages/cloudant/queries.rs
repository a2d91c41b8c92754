//! The actions on query indexes, search indexes and views.

use reqwest::Method;
use serde_json::Value;
use whisp_feeds::sources::couchdb::{Body, Target};

use super::request::{Server, database, design_name, missing, object, params, required};
use crate::definition::{Call, Failure, Outcome};

pub(super) async fn create_index(call: Call) -> Outcome {
    let (server, database) = (Server::of(&call).await?, database(&call)?);
    server.post(database.join("_index")?, object(&call, "index")?.ok_or_else(|| missing("index"))?).await
}

pub(super) async fn list_indexes(call: Call) -> Outcome {
    Server::of(&call).await?.get(database(&call)?.join("_index")?).await
}

pub(super) async fn delete_index(call: Call) -> Outcome {
    let server = Server::of(&call).await?;
    let design = database(&call)?.join("_index")?.join("_design")?.join(&design_name(&call)?)?;
    let name = required(&call, "indexname")?;
    server.delete(design.join(&required(&call, "indextype")?)?.join(&name)?).await
}

pub(super) async fn find(call: Call) -> Outcome {
    let (server, database) = (Server::of(&call).await?, database(&call)?);
    server.post(database.join("_find")?, object(&call, "query")?.ok_or_else(|| missing("query field"))?).await
}

pub(super) async fn search(call: Call) -> Outcome {
    let server = Server::of(&call).await?;
    let index = design(&call)?.join("_search")?.join(&required(&call, "indexname")?)?;
    server.post(index, object(&call, "search")?.ok_or_else(|| missing("search query"))?).await
}

pub(super) async fn view(call: Call) -> Outcome {
    let server = Server::of(&call).await?;
    server.rows(design(&call)?.join("_view")?.join(&required(&call, "viewname")?)?, &call).await
}

pub(super) async fn delete_view(call: Call) -> Outcome {
    let (server, target) = (Server::of(&call).await?, design(&call)?);
    let (name, query) = (required(&call, "viewname")?, params(&call)?);
    let mut design = server.get(target.clone()).await?;
    if design.get_mut("views").and_then(Value::as_object_mut).and_then(|views| views.remove(&name)).is_none() {
        return Err(Failure::new(format!("The design document has no view {name:?}.")));
    }
    server.object(Method::PUT, target.query(query), Body::Json(design)).await
}

fn design(call: &Call) -> Result<Target, Failure> {
    Ok(database(call)?.join("_design")?.join(&design_name(call)?)?)
}
