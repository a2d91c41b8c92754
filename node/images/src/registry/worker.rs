//! `whisp pull-image`: the egress worker that talks to one repository of a registry.
//!
//! Its sandbox applies the address rules to every connection, including those to token servers and redirect targets.

use std::{io, process::ExitCode, time::Duration};

use futures_util::TryStreamExt;
use oci_client::{
    Client, Reference, RegistryOperation,
    client::{Certificate, CertificateEncoding, ClientConfig, ClientProtocol},
    errors::OciDistributionError,
    manifest::{
        IMAGE_MANIFEST_LIST_MEDIA_TYPE, IMAGE_MANIFEST_MEDIA_TYPE, OCI_IMAGE_INDEX_MEDIA_TYPE, OCI_IMAGE_MEDIA_TYPE,
    },
    secrets::RegistryAuth,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::{UnixStream, unix::OwnedWriteHalf},
};
use whisp_egress::{describe, run_worker};

use super::{
    Auth,
    wire::{self, Request, Target},
};
use crate::reference::is_digest;

/// The hidden subcommand for which `main` calls [`pull_main`].
pub const PULL_COMMAND: &str = "pull-image";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const READ_TIMEOUT: Duration = Duration::from_secs(60);

const MANIFEST_TYPES: [&str; 4] =
    [OCI_IMAGE_INDEX_MEDIA_TYPE, IMAGE_MANIFEST_LIST_MEDIA_TYPE, OCI_IMAGE_MEDIA_TYPE, IMAGE_MANIFEST_MEDIA_TYPE];

/// Entry point of `whisp pull-image`.
pub fn pull_main() -> ExitCode {
    run_worker(async |connection: UnixStream| {
        let (requests, mut node) = connection.into_split();
        let mut requests = BufReader::new(requests).lines();
        let Some(target) = requests.next_line().await? else { return Ok(()) };
        let repository = Repository::open(serde_json::from_str(&target)?).await.map_err(explain);
        while let Some(request) = requests.next_line().await? {
            let served = match &repository {
                Ok(repository) => repository.serve(serde_json::from_str(&request)?, &mut node).await.map_err(explain),
                Err(cause) => Err(cause.clone()),
            };
            wire::write_end(&mut node, served.err().as_deref()).await?;
        }
        Ok(())
    })
}

struct Repository {
    client: Client,
    auth: RegistryAuth,
    registry: String,
    name: String,
}

impl Repository {
    async fn open(Target { registry, repository, access }: Target) -> Result<Self, OciDistributionError> {
        let authority = |pem: String| Certificate { encoding: CertificateEncoding::Pem, data: pem.into_bytes() };
        let client = Client::try_from(ClientConfig {
            protocol: if access.plain_http { ClientProtocol::Http } else { ClientProtocol::Https },
            extra_root_certificates: access.authorities.into_iter().map(authority).collect(),
            connect_timeout: Some(CONNECT_TIMEOUT),
            read_timeout: Some(READ_TIMEOUT),
            user_agent: concat!("whisp/", env!("CARGO_PKG_VERSION")),
            ..ClientConfig::default()
        })?;
        let auth = match access.auth {
            Auth::Anonymous => RegistryAuth::Anonymous,
            Auth::Basic { user, password } => RegistryAuth::Basic(user, password),
            Auth::Bearer(token) => RegistryAuth::Bearer(token),
        };
        let this = Self { client, auth, registry, name: repository };
        // The client would also log in by itself, but would not report a failure to do so.
        this.client.auth(&this.reference("latest"), &this.auth, RegistryOperation::Pull).await?;
        Ok(this)
    }

    fn reference(&self, version: &str) -> Reference {
        let new = if is_digest(version) { Reference::with_digest } else { Reference::with_tag };
        new(self.registry.clone(), self.name.clone(), version.to_owned())
    }

    async fn serve(&self, request: Request, node: &mut OwnedWriteHalf) -> Result<(), OciDistributionError> {
        match request {
            Request::Digest { tag } => {
                let digest = self.client.fetch_manifest_digest(&self.reference(&tag), &self.auth).await?;
                wire::write_data(node, digest.as_bytes()).await?;
            }
            Request::Manifest { version } => {
                let reference = self.reference(&version);
                let (manifest, _) = self.client.pull_manifest_raw(&reference, &self.auth, &MANIFEST_TYPES).await?;
                wire::write_data(node, &manifest).await?;
            }
            Request::Blob { digest } => {
                let mut blob = self.client.pull_blob_stream(&self.reference(&digest), digest.as_str()).await?;
                while let Some(chunk) = blob.try_next().await? {
                    wire::write_data(node, &chunk).await?;
                }
            }
        }
        Ok(())
    }
}

/// The cause as users see it. Leaves out URLs, which may be signed, and responses that are not a registry's errors.
fn explain(error: OciDistributionError) -> String {
    match error {
        OciDistributionError::UnauthorizedError { .. } | OciDistributionError::AuthenticationFailure(_) => {
            "the registry denied access; the image does not exist or needs other credentials".to_owned()
        }
        OciDistributionError::RegistryError { envelope, .. } => {
            let messages: Vec<_> = envelope.errors.into_iter().map(|error| error.message).collect();
            format!("the registry answered: {}", messages.join("; "))
        }
        OciDistributionError::ServerError { code, .. } => format!("the registry answered with status {code}"),
        OciDistributionError::RegistryTokenDecodeError(_) => "the registry's token is invalid".to_owned(),
        OciDistributionError::RequestError(error) => {
            format!("the request to the registry failed: {}", describe(&error.without_url()))
        }
        OciDistributionError::IoError(error) => format!("the download failed: {}", innermost(&error)),
        error => error.to_string(),
    }
}

fn innermost(error: &io::Error) -> String {
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |&cause| cause.source());
    causes.last().map(ToString::to_string).unwrap_or_default()
}
