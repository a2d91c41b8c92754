//! A feed's connection to its database.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use native_tls::{Certificate, Protocol, TlsConnector};
use postgres_native_tls::MakeTlsConnector;
use tokio_postgres::{AsyncMessage, Client, NoTls, Socket, error::SqlState, tls::MakeTlsConnect};
use tokio_util::task::AbortOnDropHandle;

use super::config::{Config, Publication, SslMode};
use crate::source::{Feed, SourceError};

/// From the DNS lookup to the end of authentication.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Decoding has no timeout, so TCP keepalive detects a server that has vanished.
const KEEPALIVE: Duration = Duration::from_secs(10);
/// The first version with `publish_via_partition_root` and `wal_status`.
const MIN_SERVER_VERSION: i32 = 130_000;

/// The output formats that `values` expects, whatever the role's defaults are.
///
/// A `SQL_ASCII` database can hold invalid UTF-8. Converting it would fail the whole read instead of one event.
///
/// The planner overestimates the catalog queries, and the server would spend seconds compiling each with JIT.
const SETTINGS: &str = "
    SET DateStyle = ISO; SET TimeZone = UTC; SET IntervalStyle = iso_8601; SET extra_float_digits = 3;
    SET bytea_output = hex; SET statement_timeout = '15s'; SET tcp_keepalives_idle = 60;
    SET client_min_messages = warning; SET jit = off;
    SELECT set_config('client_encoding', 'SQL_ASCII', false) WHERE current_setting('server_encoding') = 'SQL_ASCII'";

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("{}", describe(.0))]
    Client(#[from] tokio_postgres::Error),
    #[error("cannot {action}: {}", describe(.source))]
    Step { action: String, source: tokio_postgres::Error },
    #[error("{0}")]
    Other(String),
    #[error(transparent)]
    Sink(#[from] SourceError),
}

impl Error {
    /// For `map_err`: `action` completes "cannot ...".
    pub(super) fn during(action: impl Into<String>) -> impl FnOnce(tokio_postgres::Error) -> Self {
        |source| Self::Step { action: action.into(), source }
    }

    pub(super) fn is(&self, state: &SqlState) -> bool {
        matches!(self, Self::Client(source) | Self::Step { source, .. } if source.code() == Some(state))
    }
}

fn describe(error: &tokio_postgres::Error) -> String {
    let Some(error) = error.as_db_error() else { return whisp_egress::describe(error) };
    let notes: Vec<&str> = error.detail().into_iter().chain(error.hint()).collect();
    if notes.is_empty() { error.message().into() } else { format!("{} ({})", error.message(), notes.join(" ")) }
}

pub(super) struct Session {
    pub client: Client,
    pub config: Config,
    /// See [`super::object_name`].
    pub name: String,
    /// As in `server_version_num`.
    pub version: i32,
    skipped_publication: Arc<AtomicBool>,
    _connection: AbortOnDropHandle<()>,
}

impl Session {
    pub(super) async fn open(feed: &Feed) -> Result<Self, Error> {
        let config = Config::stored(&feed.config).map_err(|invalid| Error::Other(invalid.0))?;
        let name = super::object_name(feed);
        let action = format!("connect to {} port {} with sslMode {}", config.host, config.port, config.ssl_mode.name());
        let tls = match config.ssl_mode {
            SslMode::Disable => None,
            _ => Some(tls_connector(&config).await?),
        };
        let options = options(&config, &name);
        let skipped_publication = Arc::new(AtomicBool::new(false));
        let connecting = async {
            match tls {
                None => connect(&options, NoTls, skipped_publication.clone()).await,
                Some(tls) => connect(&options, tls, skipped_publication.clone()).await,
            }
        };
        let Ok(connected) = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await else {
            return Err(Error::Other(format!("cannot {action}: no answer within {CONNECT_TIMEOUT:?}")));
        };
        let (client, version, connection) = connected.map_err(Error::during(action))?;
        Ok(Self { client, config, name, version, skipped_publication, _connection: connection })
    }

    /// Whether the server has warned, since the last call, that it skipped changes from a time without the publication.
    /// Before version 18 that is an error.
    pub(super) fn take_skipped_publication(&self) -> bool {
        self.skipped_publication.swap(false, Ordering::SeqCst)
    }

    pub(super) fn publication(&self) -> &str {
        match &self.config.publication {
            Publication::Managed { .. } => &self.name,
            Publication::Existing(name) => name,
        }
    }

    /// Fails if the server cannot serve a feed.
    pub(super) async fn check_server(&self) -> Result<(), Error> {
        let row = self.client.query_one("SELECT current_setting('wal_level'), pg_is_in_recovery()", &[]).await?;
        let (wal_level, is_standby): (&str, bool) = (row.try_get(0)?, row.try_get(1)?);
        let problem = if self.version < MIN_SERVER_VERSION {
            "the feed needs PostgreSQL 13 or later".into()
        } else if is_standby {
            "the server is a standby: connect to the primary".into()
        } else if wal_level != "logical" {
            format!("the server's wal_level is {wal_level}: set it to logical and restart the server")
        } else {
            return Ok(());
        };
        Err(Error::Other(problem))
    }
}

/// `name` as an SQL identifier.
pub(super) fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn options(config: &Config, application_name: &str) -> tokio_postgres::Config {
    let mut options = tokio_postgres::Config::new();
    options
        .host(&config.host)
        .port(config.port)
        .dbname(&config.dbname)
        .user(&config.username)
        .application_name(application_name)
        .keepalives_idle(KEEPALIVE)
        .keepalives_interval(KEEPALIVE)
        .tcp_user_timeout(3 * KEEPALIVE)
        .ssl_mode(match config.ssl_mode {
            SslMode::Disable => tokio_postgres::config::SslMode::Disable,
            SslMode::Prefer => tokio_postgres::config::SslMode::Prefer,
            SslMode::Require | SslMode::VerifyCa | SslMode::VerifyFull => tokio_postgres::config::SslMode::Require,
        });
    if let Some(password) = &config.password {
        options.password(password);
    }
    options
}

async fn connect<T>(
    options: &tokio_postgres::Config,
    tls: T,
    skipped_publication: Arc<AtomicBool>,
) -> Result<(Client, i32, AbortOnDropHandle<()>), tokio_postgres::Error>
where
    T: MakeTlsConnect<Socket>,
    T::Stream: Send + 'static,
{
    let (client, mut connection) = options.connect(tls).await?;
    // If the connection fails, so does the client's next call.
    let connection = AbortOnDropHandle::new(tokio::spawn(async move {
        while let Some(Ok(message)) = poll_fn(|context| connection.poll_message(context)).await {
            // The text depends on the server's language.
            if matches!(message, AsyncMessage::Notice(notice) if notice.routine() == Some("LoadPublications")) {
                skipped_publication.store(true, Ordering::SeqCst);
            }
        }
    }));
    client.batch_execute(SETTINGS).await?;
    let version = client.query_one("SELECT current_setting('server_version_num')::int", &[]).await?.try_get(0)?;
    Ok((client, version, connection))
}

async fn tls_connector(config: &Config) -> Result<MakeTlsConnector, Error> {
    let mut builder = TlsConnector::builder();
    builder
        .min_protocol_version(Some(Protocol::Tlsv12))
        .danger_accept_invalid_certs(!config.ssl_mode.verifies())
        .danger_accept_invalid_hostnames(config.ssl_mode != SslMode::VerifyFull)
        .disable_built_in_roots(config.ca_certificate.is_some() || !config.ssl_mode.verifies());
    if let Some(pem) = &config.ca_certificate {
        let certificates = Certificate::stack_from_pem(pem.as_bytes())
            .map_err(|error| Error::Other(format!("cannot parse caCertificate: {error}")))?;
        for certificate in certificates {
            builder.add_root_certificate(certificate);
        }
    }
    let failed = |error: &dyn std::error::Error| Error::Other(format!("cannot set up TLS: {error}"));
    // OpenSSL reads the system's certificates here.
    let built = tokio::task::spawn_blocking(move || builder.build()).await.map_err(|error| failed(&error))?;
    built.map(MakeTlsConnector::new).map_err(|error| failed(&error))
}
