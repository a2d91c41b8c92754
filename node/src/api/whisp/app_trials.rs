//! `…/app-trials`: starts apps with new secrets or package parameters, and stores nothing. Not in OpenWhisk.

use actix_web::HttpResponse;
use protocol::{ByteSize, EntityName, entity::Parameters};
use whisp_entities::secrets::ProposedVariables;
use whisp_public_api::bodies::apps::{AppTrialRequest, AppTrials};

use crate::api::request::{body::Body, error::ApiError, extract::Call, respond};

const MAX_BODY: ByteSize = ByteSize(1 << 20);
const EXPECTED: &str = r#"send {"secrets": {"NAME": "TEXT"}} or {"package": {"name": "NAME", "parameters": []}}"#;

/// `POST`: 200 whether each affected app starts · 400 · 403 · 413 · 503.
pub async fn post(call: &Call, namespace: EntityName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let body = body.json(&namespace, MAX_BODY).await?;
    // The parser's own message may quote a value.
    let AppTrialRequest { secrets, package, except } =
        serde_json::from_str(body.text()?).map_err(|_| ApiError::malformed(EXPECTED))?;
    let package = package.map(|it| Parameters::from_json(&it.parameters).map(|parameters| (it.name, parameters)));
    let variables = ProposedVariables::new(secrets, package.transpose().map_err(|_| ApiError::malformed(EXPECTED))?)?;
    let apps = call.state.services.apps.apps.trials().check_variables(namespace, &except, &variables).await?;
    Ok(respond::ok(&AppTrials { apps }))
}
