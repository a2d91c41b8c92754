//! `websocket`: sends one text message to a WebSocket server.

use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use serde_json::json;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::{
    Error, Message,
    protocol::{WebSocketConfig, frame::coding::CloseCode},
};
use url::Url;
use whisp_public_api::packages::websocket as declared;

use crate::{
    definition::{Action, Call, Failure, Outcome, Package, Parameter, Run},
    http::{MAX_RESPONSE, REQUEST_TIMEOUT},
};

/// For the connection and the opening handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the server's half of the closing handshake.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) static PACKAGE: Package = Package {
    name: declared::PACKAGE.name,
    description: "Sends messages to WebSocket servers",
    parameters: declared::PACKAGE.parameters,
    actions: &[Action {
        name: "send",
        description: "Connects, sends one text message and disconnects",
        parameters: &[Parameter::required("payload", "The message; a value that is not a string is sent as JSON")],
        sample_input: r#"{"uri": "wss://example.com/events", "payload": "hello"}"#,
        sample_output: r#"{"payload": "hello"}"#,
        run: Run::Function(|call| Box::pin(send(call))),
    }],
};

async fn send(call: Call) -> Outcome {
    let url = Url::parse(call.required_text("uri")?).ok().filter(|url| matches!(url.scheme(), "ws" | "wss"));
    let url = url.ok_or("The parameter 'uri' must be a ws or wss URL.")?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err("The parameter 'uri' cannot contain a user name or password.".into());
    }
    let text = call.displayed("payload").ok_or("You must specify a payload parameter.")?;
    let sent = timeout(REQUEST_TIMEOUT, exchange(&url, text)).await;
    sent.map_err(|_| format!("The message was not sent within {} s.", REQUEST_TIMEOUT.as_secs()))??;
    Ok(json!({ "payload": call.get("payload") }))
}

async fn exchange(url: &Url, text: String) -> Result<(), Failure> {
    let failure = |error: Error| format!("The WebSocket connection failed: {}", whisp_egress::describe(&error));
    let config = WebSocketConfig::default().max_message_size(Some(MAX_RESPONSE)).max_frame_size(Some(MAX_RESPONSE));
    let connect = tokio_tungstenite::connect_async_with_config(url.as_str(), Some(config), true);
    let timed_out = |_| format!("The WebSocket connection failed: no response within {} s", CONNECT_TIMEOUT.as_secs());
    let (mut socket, _) = timeout(CONNECT_TIMEOUT, connect).await.map_err(timed_out)?.map_err(failure)?;
    socket.send(Message::text(text)).await.map_err(failure)?;
    // Closing the socket with unread data would reset the connection, and the server could lose the message.
    let closed = timeout(CLOSE_TIMEOUT, async {
        socket.close(None).await.ok()?;
        loop {
            if let Message::Close(frame) = socket.next().await?.ok()? {
                return frame;
            }
        }
    });
    match closed.await {
        Ok(Some(frame)) if !matches!(frame.code, CloseCode::Normal | CloseCode::Away) => {
            Err(format!("The server closed the connection with code {}: {}", frame.code, frame.reason).into())
        }
        _ => Ok(()),
    }
}
