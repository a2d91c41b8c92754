//! The response of an activation that gets no container.

use protocol::{ActivationStatus, activation::Response, call::ActionCall, messages};
use whisp_admin_api::Audience;
use whisp_containers::{AcquireError, backend::CreateError};
use whisp_entities::resolved::ResolvedAction;

use super::Shortages;
use crate::job::{failure, pool_spec};

/// The failure response when `work` gets no container, or `None` if it may get one later or on another node.
pub fn no_container(
    shortages: &Shortages,
    work: &ActionCall,
    action: &ResolvedAction,
    error: &AcquireError,
) -> Option<Response> {
    let (status, text) = match error {
        AcquireError::Full | AcquireError::Deadline | AcquireError::ShuttingDown => return None,
        AcquireError::Create(CreateError::Developer(text)) => (ActivationStatus::DeveloperError, text.as_str()),
        AcquireError::TooLarge { .. } => {
            let shortage =
                shortages.memory_refusal(&pool_spec(&shortages.pools, &shortages.generations, work, action), error)?;
            let text = format!(
                "{} {}",
                messages::RESOURCE_PROVISION_ERROR,
                shortage.explain("It", Audience::Tenant(&work.namespace))
            );
            return Some(failure(ActivationStatus::WhiskError, &text));
        }
        AcquireError::Create(CreateError::Platform(_) | CreateError::NeedsCache) => {
            tracing::error!(
                activation_id = %work.activation_id,
                %error,
                "failed to start container"
            );
            (ActivationStatus::WhiskError, messages::RESOURCE_PROVISION_ERROR)
        }
    };
    Some(failure(status, text))
}
