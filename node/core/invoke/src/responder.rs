//! How the node that ends a web call learns what its visitor gets.

use std::{fmt::Debug, sync::Arc};

use protocol::Activation;
use serde::{Deserialize, Serialize};
use whisp_records::web::{HttpOutcome, Rules};

/// How the result becomes a response. Peers receive it, so new variants go last.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Extension {
    #[default]
    Http,
    Json,
    Html,
    Svg,
    Text,
}

/// What the response depends on in a web request.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct WebRequest {
    pub extension: Extension,
    /// The media ranges of its `Accept` headers, separated by commas.
    pub accept: String,
}

/// Decides the response to one web request. The API implements it, and the node that ends the call asks it, because
/// the record cannot wait until the response is sent.
pub trait Responder: Debug + Send + Sync {
    fn request(&self) -> &WebRequest;

    /// Whether the request may name no parameter of any step, because its action or its route says so.
    fn protects_parameters(&self) -> bool;

    fn respond(&self, record: &Activation) -> HttpOutcome;

    /// `head` is the result without the body, which is streamed.
    fn respond_to_stream(&self, head: &str) -> HttpOutcome;
}

/// Creates the responder of a request that a peer has received.
pub type NewResponder = fn(WebRequest, Rules) -> Arc<dyn Responder>;
