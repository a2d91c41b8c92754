//! The formats of work at feature levels 1 and 2, which had no fields for these properties:
//!
//! | Property | Stored as |
//! | --- | --- |
//! | Retry terms | A header before the [`StoredWork`] |
//! | Trace context | A suffix of the transaction ID |
//! | Pinned version | A bit of the revision |
//! | Sealed arguments of a direct call | A JSON string in base64, where plain ones are an object or array |

use base64::{Engine, engine::general_purpose::STANDARD};

use super::{Envelope, Guarded, Input, Work};
use crate::{codec::DecodeError, command::AcceptedWork, retry::RetryTerms, work::StoredWork};

/// `None` if these formats cannot hold `envelope`.
pub(super) fn encode(envelope: &Envelope) -> Option<Vec<u8>> {
    let work = match &envelope.work {
        Some(work) => to_stored(work)?.encode(),
        None => Vec::new(),
    };
    Some(match envelope.terms {
        Some(terms) => terms.attach(&work),
        None => work,
    })
}

pub(super) fn decode(bytes: &[u8]) -> Result<Envelope, DecodeError> {
    let (terms, work) = RetryTerms::detach(bytes);
    let work = (!work.is_empty()).then(|| StoredWork::decode(work)).transpose()?;
    Ok(Envelope { ordering: None, terms, work: work.map(from_stored) })
}

fn to_stored(work: &Work) -> Option<StoredWork> {
    let (arguments, call) = match (&work.input, &work.flow) {
        (Input::Fire(fire), None) => return Some(StoredWork::Rule { work: work.call(), fire: *fire }),
        (Input::Own { arguments, init_env: Guarded::Plain(init_env) }, _) => {
            (arguments, AcceptedWork { init_env: init_env.clone(), ..work.call() })
        }
        _ => return None,
    };
    Some(match (arguments, &work.flow) {
        (Guarded::Plain(text), None) => StoredWork::Action(AcceptedWork { arguments: text.clone(), ..call }),
        (Guarded::Sealed(sealed), None) => {
            StoredWork::Action(AcceptedWork { arguments: format!("\"{}\"", STANDARD.encode(sealed)), ..call })
        }
        (Guarded::Sealed(sealed), Some(flow)) => {
            StoredWork::Step { work: call, sealed_arguments: sealed.clone(), flow: flow.clone() }
        }
        (Guarded::Plain(_), Some(_)) => return None,
    })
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
                None => Guarded::Plain(text),
            };
            (work, arguments, None)
        }
    };
    let init_env = Guarded::Plain(std::mem::take(&mut call.init_env));
    Work::new(&call, Input::Own { arguments, init_env }, flow)
}
