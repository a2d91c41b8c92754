//! One connection to a broker. Unlike rumqttc's event loop, it never reconnects by itself.

use std::{io::ErrorKind, time::Duration};

use native_tls::{Certificate, Identity, TlsConnector};
use rumqttc::{
    AsyncClient, ClientError, ConnectReturnCode, ConnectionError, Event, EventLoop, MqttOptions, Packet, QoS,
    StateError, SubAck, SubscribeFilter, SubscribeReasonCode, TlsConfiguration, Transport, mqttbytes,
};

use super::config::Broker;
use crate::{
    source::SourceError,
    sources::broker::{Credentials, blocking},
};

/// The largest packet that a connection reads or writes, in bytes.
pub(super) const MAX_PACKET: usize = 8 << 20;
pub(super) const KEEP_ALIVE: Duration = Duration::from_secs(30);
/// For connecting, and for the answer to a request.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// Room to acknowledge every possible packet id. The channel allocates only what it holds.
const MAX_REQUESTS: usize = 1 << 17;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Session {
    /// The broker keeps the subscriptions and their messages between connections.
    Persistent,
    /// Discards any session with this client id.
    Clean,
}

pub(super) struct Client {
    pub requests: AsyncClient,
    /// Whether the broker still had a session.
    pub is_resumed: bool,
    events: EventLoop,
    /// Returned after the events that were read before it.
    error: Option<Error>,
}

#[derive(Debug)]
pub(super) struct Error(Box<ConnectionError>);

/// The client id for 32 hexadecimal digits. Brokers need not accept more than these 23 letters and digits.
pub(super) fn id(digits: &str) -> String {
    format!("whisp{digits:.18}")
}

pub(super) fn random_id() -> String {
    id(&format!("{:032x}", rand::random::<u128>()))
}

pub(super) async fn options(broker: &Broker, id: String, session: Session) -> Result<MqttOptions, SourceError> {
    let address = broker.address().map_err(|error| SourceError(error.0))?;
    let mut options = MqttOptions::new(id, address.host, address.port);
    options
        .set_clean_session(session == Session::Clean)
        .set_manual_acks(true)
        .set_keep_alive(KEEP_ALIVE)
        .set_max_packet_size(MAX_PACKET, MAX_PACKET);
    let credentials = broker.credentials.clone();
    if let Some(user) = &credentials.user {
        options.set_credentials(user, credentials.password.clone().unwrap_or_default());
    }
    if address.uses_tls {
        // Building a connector reads the system's certificates.
        let connector = blocking(move || tls_connector(&credentials)).await?;
        options.set_transport(Transport::Tls(TlsConfiguration::NativeConnector(connector)));
    }
    Ok(options)
}

fn tls_connector(credentials: &Credentials) -> Result<TlsConnector, SourceError> {
    let mut builder = TlsConnector::builder();
    if let Some(pem) = &credentials.ca_certificate {
        let certificates = Certificate::stack_from_pem(pem.as_bytes())
            .map_err(|error| SourceError(format!("The parameter 'caCertificate' is invalid: {error}")))?;
        builder.disable_built_in_roots(true);
        for certificate in certificates {
            builder.add_root_certificate(certificate);
        }
    }
    if let (Some(certificate), Some(key)) = (&credentials.client_certificate, &credentials.client_key) {
        builder.identity(Identity::from_pkcs8(certificate.as_bytes(), key.as_bytes()).map_err(|error| {
            SourceError(format!(
                "The parameter 'clientCertificate' or 'clientKey' is invalid: {error}. The key must be unencrypted \
                 PKCS #8, as `openssl pkcs8 -topk8 -nocrypt` writes it."
            ))
        })?);
    }
    builder.build().map_err(|error| SourceError(format!("Cannot set up TLS: {error}")))
}

impl Client {
    pub(super) async fn connect(options: MqttOptions) -> Result<Self, Error> {
        let (requests, mut events) = AsyncClient::new(options, MAX_REQUESTS);
        events.network_options.set_connection_timeout(TIMEOUT.as_secs()).set_tcp_nodelay(true);
        let first = events.poll().await.map_err(|error| Error(Box::new(error)))?;
        let is_resumed = matches!(first, Event::Incoming(Packet::ConnAck(answer)) if answer.session_present);
        Ok(Self { requests, is_resumed, events, error: None })
    }

    /// Sends requests and keep-alives, and returns the next event. Do not call it again after an error.
    pub(super) async fn next(&mut self) -> Result<Event, Error> {
        let error = match self.error.take() {
            Some(error) => error,
            None => match self.events.poll().await {
                Ok(event) => return Ok(event),
                Err(error) => Error(Box::new(error)),
            },
        };
        let Some(event) = self.events.state.events.pop_front() else { return Err(error) };
        self.error = Some(error);
        Ok(event)
    }

    /// Skips events until `select` picks one, for at most [`TIMEOUT`]. Skipped messages stay unacknowledged.
    pub(super) async fn wait_for<T>(&mut self, select: impl Fn(Event) -> Option<T>) -> Result<T, Error> {
        let selected = tokio::time::timeout(TIMEOUT, async {
            loop {
                if let Some(selected) = select(self.next().await?) {
                    return Ok(selected);
                }
            }
        });
        selected.await.unwrap_or_else(|_| Err(Error(Box::new(ConnectionError::NetworkTimeout))))
    }

    pub(super) fn subscribe(&self, filters: &[String]) -> Result<(), SourceError> {
        let filters = filters.iter().map(|filter| SubscribeFilter::new(filter.clone(), QoS::AtLeastOnce));
        self.requests.try_subscribe_many(filters).map_err(not_sent)
    }

    pub(super) async fn wait_for_subscription(&mut self, filters: &[String]) -> Result<(), SourceError> {
        let answer = self.wait_for(|event| match event {
            Event::Incoming(Packet::SubAck(answer)) => Some(answer),
            _ => None,
        });
        check_subscription(&answer.await?, filters)
    }

    pub(super) async fn disconnect(self) {
        if self.requests.try_disconnect().is_ok() {
            self.wait_for_close().await;
        }
    }

    /// Lets the broker close the connection after a DISCONNECT. Closing it here with unread data would reset it, and
    /// the broker might lose the last requests.
    pub(super) async fn wait_for_close(mut self) {
        let _ = tokio::time::timeout(Duration::from_secs(2), self.wait_for(|_| None::<()>)).await;
    }
}

pub(super) fn check_subscription(answer: &SubAck, filters: &[String]) -> Result<(), SourceError> {
    for (index, filter) in filters.iter().enumerate() {
        let problem = match answer.return_codes.get(index) {
            Some(SubscribeReasonCode::Success(QoS::AtMostOnce)) => "does not grant QoS 1 for",
            Some(SubscribeReasonCode::Success(_)) => continue,
            Some(SubscribeReasonCode::Failure) | None => "refused the subscription to",
        };
        return Err(SourceError(format!("The MQTT broker {problem} '{filter}'.")));
    }
    Ok(())
}

pub(super) fn not_sent(error: ClientError) -> SourceError {
    SourceError(format!("The MQTT client failed: {error}"))
}

impl Error {
    pub(super) fn is_unauthorized(&self) -> bool {
        use ConnectReturnCode::{BadUserNamePassword, NotAuthorized};
        matches!(*self.0, ConnectionError::ConnectionRefused(BadUserNamePassword | NotAuthorized))
    }

    /// Whether a failed attempt to connect cannot have created a session.
    pub(super) fn left_no_session(&self) -> bool {
        match &*self.0 {
            ConnectionError::ConnectionRefused(_) => true,
            ConnectionError::Io(cause) => cause.kind() == ErrorKind::ConnectionRefused,
            _ => false,
        }
    }

    /// The size of the packet that ended the connection by exceeding its limit.
    pub(super) fn oversized_packet(&self) -> Option<usize> {
        match *self.0 {
            ConnectionError::MqttState(StateError::Deserialization(mqttbytes::Error::PayloadSizeLimitExceeded(
                size,
            ))) => Some(size),
            _ => None,
        }
    }
}

impl From<Error> for SourceError {
    fn from(error: Error) -> Self {
        Self(match &*error.0 {
            _ if error.is_unauthorized() => "The MQTT broker refused the credentials.".to_owned(),
            ConnectionError::ConnectionRefused(code) => format!("The MQTT broker refused the connection: {code:?}."),
            ConnectionError::NetworkTimeout
            | ConnectionError::FlushTimeout
            | ConnectionError::MqttState(StateError::AwaitPingResp) => "The MQTT broker does not answer.".to_owned(),
            ConnectionError::MqttState(StateError::ConnectionAborted) => {
                "The MQTT broker closed the connection.".to_owned()
            }
            // The library's text would quote the packet.
            ConnectionError::NotConnAck(_) => "The server does not speak MQTT 3.1.1.".to_owned(),
            ConnectionError::Io(cause) => format!("Cannot connect to the MQTT broker: {cause}"),
            other => format!("The connection to the MQTT broker failed: {other}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_id_is_frozen() {
        assert_eq!(id("0123456789abcdef0123456789abcdef"), "whisp0123456789abcdef01");
    }

    #[test]
    fn a_refused_or_downgraded_filter_is_named() {
        let check = |code| {
            let answer = SubAck::new(1, vec![SubscribeReasonCode::Success(QoS::AtLeastOnce), code]);
            check_subscription(&answer, &["a".to_owned(), "b".to_owned()]).map_err(|error| error.0)
        };
        assert_eq!(check(SubscribeReasonCode::Success(QoS::AtLeastOnce)), Ok(()));
        assert_eq!(
            check(SubscribeReasonCode::Failure).unwrap_err(),
            "The MQTT broker refused the subscription to 'b'."
        );
        assert!(check(SubscribeReasonCode::Success(QoS::AtMostOnce)).unwrap_err().contains("QoS 1 for 'b'"));
    }
}
