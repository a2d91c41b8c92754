//! The formats of work at feature levels 1 and 2, which had no fields for these properties:
//!
//! | Property | Stored as |
//! | --- | --- |
//! | Retry terms | A header before the [`StoredWork`] |
//! | Trace context, pinned version | As in a [call](crate::call::legacy) |
//! | Sealed arguments of a direct call | A JSON string in base64, where plain ones are an object or array |

use base64::{Engine, engine::general_purpose::STANDARD};

use super::{Envelope, Guarded, Input, Work};
use crate::{codec::DecodeError, retry::RetryTerms, work::StoredWork};

pub(super) fn decode(bytes: &[u8]) -> Result<Envelope, DecodeError> {
    let (terms, work) = RetryTerms::detach(bytes);
    let work = (!work.is_empty()).then(|| StoredWork::decode(work)).transpose()?;
    Ok(Envelope { ordering: None, terms, work: work.map(from_stored) })
}

fn from_stored(stored: StoredWork) -> Work {
    let (mut call, arguments, flow) = match stored {
        StoredWork::Rule { work, fire } => return Work::new(&work, Input::Fire(fire), None),
        StoredWork::Step { work, sealed_arguments, flow } => (work, Guarded::Sealed(sealed_arguments), Some(flow)),
        StoredWork::Action(mut work) => {
            let text = std::mem::take(&mut work.arguments);
            let arguments = match text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
                // Invalid base64 fails when it is decrypted, like any other damage.
                Some(base64) => Guarded::Sealed(STANDARD.decode(base64).unwrap_or_default()),
                None => Guarded::Plain((*text).to_owned()),
            };
            (work, arguments, None)
        }
    };
    let init_env = Guarded::Plain(std::mem::take(&mut call.init_env));
    Work::new(&call, Input::Own { arguments, init_env }, flow)
}
