//! Refuses a request to an own URL or a host name that an API's key or token policy has closed.

use protocol::{ErrorCode, FullyQualifiedName};

use crate::api::{ApiState, request::error::ApiError};

/// Names no API, because anyone gets it.
const CLOSED: &str = "This address is closed, because an API requires a key or token for it. Call that API instead. \
                      To open the address, its owner sets x-whisp-own-url to 'open' in the API.";

/// `name` is the action that a visitor has addressed, and `home` the one that it resolves to.
///
/// # Errors
/// 403 if it is closed.
pub(super) fn check(state: &ApiState, name: &FullyQualifiedName, home: &FullyQualifiedName) -> Result<(), ApiError> {
    match state.services.gateway.closing_api(name, home) {
        Some(_) => Err(ApiError::new(ErrorCode::Forbidden, CLOSED)),
        None => Ok(()),
    }
}
