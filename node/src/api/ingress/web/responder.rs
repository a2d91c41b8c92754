//! Decides the response to a web request once, for the visitor and for the record.

use std::sync::Arc;

use parking_lot::Mutex;
use protocol::{Activation, ActivationStatus};
use whisp_invoke::responder::{Extension, Responder, WebRequest};
use whisp_records::web::{HttpOutcome, Rules};

use super::{
    flaw::Flaw,
    http_result,
    output::{self, Framing, Indent, NO_BODY, OutputError, Reply},
    pretty::pretty,
};
use crate::api::request::error;

#[derive(Debug)]
pub(super) struct WebResponder {
    request: WebRequest,
    rules: Rules,
    protects_parameters: bool,
    indent: Indent,
    /// The reply whose status is in the record. Keeping it saves parsing the result again.
    decided: Mutex<Option<Result<Reply, OutputError>>>,
}

/// The responder of a forwarded call. Its body is never sent, so it is not indented. The sending node has checked its input.
pub fn responder_for_peer(request: WebRequest, rules: Rules) -> Arc<dyn Responder> {
    Arc::new(WebResponder { indent: str::to_owned, ..WebResponder::new(request, rules, false) })
}

impl WebResponder {
    pub fn new(request: WebRequest, rules: Rules, protects_parameters: bool) -> Self {
        Self { request, rules, protects_parameters, indent: pretty, decided: Mutex::new(None) }
    }

    /// The reply for the `record` of the finished call, which may have ended on a peer.
    pub fn take_reply(&self, record: &Activation) -> Result<Reply, OutputError> {
        let decided = self.decided.lock().take();
        decided.unwrap_or_else(|| self.reply(record))
    }

    pub fn reply_to_stream(&self, head: &str) -> Result<Reply, OutputError> {
        http_result::transcode_head(head)?.negotiate(&self.request.accept, Framing::Streamed)
    }

    fn reply(&self, record: &Activation) -> Result<Reply, OutputError> {
        let reply = output::transcode(record, self.request.extension, self.rules, self.indent)?;
        reply.negotiate(&self.request.accept, Framing::Whole)
    }

    fn outcome(&self, reply: &Result<Reply, OutputError>, ended: ActivationStatus) -> HttpOutcome {
        let status = match reply {
            Ok(reply) => reply.status,
            Err(error) => error::status(error.refusal(self.rules).code()),
        };
        let flaw = match reply {
            Ok(reply) if reply.discards_result => Some(NO_BODY.to_owned()),
            // An error that is only a text was never meant as a response.
            Err(OutputError::Flawed(Flaw::NoObject)) if ended != ActivationStatus::Success => None,
            Err(OutputError::Flawed(flaw)) if self.request.extension == Extension::Http => Some(flaw.to_string()),
            Err(OutputError::Uncaught) if ended == ActivationStatus::Success => {
                Some("the result is the uncaught exception of a step".to_owned())
            }
            // A 4xx blames the visitor's choice of the extension instead.
            Err(OutputError::Invalid(_) | OutputError::MissingProperty)
                if ended == ActivationStatus::Success && status.is_server_error() =>
            {
                Some("the result does not suit the extension in the URL".to_owned())
            }
            _ => None,
        };
        HttpOutcome { status: status.as_u16(), flaw }
    }
}

impl Responder for WebResponder {
    fn request(&self) -> &WebRequest {
        &self.request
    }

    fn protects_parameters(&self) -> bool {
        self.protects_parameters
    }

    fn respond(&self, record: &Activation) -> HttpOutcome {
        let reply = self.reply(record);
        let outcome = self.outcome(&reply, record.response.status);
        *self.decided.lock() = Some(reply);
        outcome
    }

    fn respond_to_stream(&self, head: &str) -> HttpOutcome {
        self.outcome(&self.reply_to_stream(head), ActivationStatus::Success)
    }
}
