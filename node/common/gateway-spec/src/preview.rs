//! Applies a creation to a document without a node, so that a deployment finds a refusal before it changes anything.

use protocol::EntityName;
use serde_json::Value;

use crate::{
    request::{Creation, Form},
    swagger::{edit, import, paths, protection, storable},
};

/// The document that a node would store for the arguments of `createApi`. `stored` is the API's present document.
/// The limits of the whole namespace and the keys of token issuers are not checked.
///
/// # Errors
/// The text with which a node would refuse the creation.
pub fn preview(
    apidoc: Value,
    response_type: Option<&str>,
    namespace: &str,
    origin: &str,
    stored: Option<Value>,
) -> Result<Value, String> {
    let namespace = EntityName::new(namespace).map_err(|_| format!("'{namespace}' is not a valid namespace."))?;
    let creation = Creation::parse(apidoc, response_type, &namespace, origin);
    let swagger = match creation.map_err(|text| text.trim_start_matches(Creation::FAILURE).to_owned())?.0 {
        Form::Swagger { mut swagger, origin } => {
            import::prepare(&mut swagger, &namespace, &origin)?;
            stored.map(|stored| protection::check_dropped_policies(&stored, &swagger)).transpose()?;
            swagger
        }
        Form::Endpoint { api, title, endpoint } => {
            let mut swagger = match stored {
                // Editing relies on the types of a compiled document, and this one may come from any host.
                Some(swagger) => storable(&swagger, &namespace).map(|_| swagger)?,
                None => edit::new_document(&paths::base_path(&api)?, title.as_ref().unwrap_or(&api), &endpoint),
            };
            protection::add_operation(&mut swagger, &endpoint, &namespace)?;
            swagger
        }
    };
    storable(&swagger, &namespace).map(|_| swagger)
}
