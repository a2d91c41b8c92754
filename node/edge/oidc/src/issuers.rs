//! Downloads and caches the signing keys of OpenID Connect issuers.
//!
//! Downloads happen only on demand. Requests wait for one only if the cached keys cannot decide.

mod jwks;
#[cfg(test)]
mod tests;

use std::{collections::HashMap, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::{
    runtime::Handle,
    sync::{Semaphore, watch},
    time::{Instant, timeout},
};
use whisp_api_spec::policy::{Issuer, check_url};
use whisp_base::task::boxed;
use whisp_egress::Egress;

use self::jwks::SigningKey;

/// Pause between two downloads for one issuer, however many unknown key ids callers send.
pub const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// Older keys are refreshed in the background.
const REFRESH_AGE: Duration = Duration::from_secs(5 * 60);
/// Older keys are not used. Until then they bridge an outage of the issuer.
const MAX_AGE: Duration = Duration::from_secs(60 * 60);
/// Covers the wait for a permit and both documents.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(30);
/// Each download runs a worker process.
const MAX_DOWNLOADS: usize = 4;
pub const MAX_DOCUMENT_BYTES: usize = 256 << 10;
/// Beyond this, the least recently used issuer is evicted.
const MAX_ISSUERS: usize = 1024;

#[async_trait]
pub trait Download: Send + Sync {
    async fn download(&self, url: &str) -> Result<Bytes, String>;
}

#[async_trait]
impl Download for Egress {
    async fn download(&self, url: &str) -> Result<Bytes, String> {
        self.get(url, MAX_DOCUMENT_BYTES).await.map_err(|error| error.to_string())
    }
}

pub struct Issuers {
    source: Arc<dyn Download>,
    runtime: Handle,
    downloads: Arc<Semaphore>,
    entries: Mutex<HashMap<Issuer, Entry>>,
}

struct Entry {
    state: watch::Sender<State>,
    used: Instant,
}

#[derive(Default)]
struct State {
    /// The last successful download, and its time.
    keys: Option<(Arc<[SigningKey]>, Instant)>,
    /// Why the last failed download failed.
    error: String,
    /// When the last download ended.
    attempted: Option<Instant>,
    downloading: bool,
}

impl Issuers {
    pub fn new(source: Arc<dyn Download>, runtime: Handle) -> Self {
        Self { source, runtime, downloads: Arc::new(Semaphore::new(MAX_DOWNLOADS)), entries: Mutex::default() }
    }

    /// The keys of `issuer`. If none has `key_id`, they are refreshed first, unless that happened just now.
    /// Cancel safe.
    #[boxed]
    pub async fn keys(&self, issuer: &Issuer, key_id: Option<&str>) -> Result<Arc<[SigningKey]>, String> {
        let state = self.state(issuer);
        let has_key = |keys: &[SigningKey]| key_id.is_none() || keys.iter().any(|key| key.id.as_deref() == key_id);
        let cached = state.borrow().usable().filter(|(keys, _)| has_key(keys));
        if cached.as_ref().is_none_or(|(_, age)| *age >= REFRESH_AGE) {
            self.refresh(issuer, &state);
        }
        if let Some((keys, _)) = cached {
            return Ok(keys);
        }
        // Cannot fail, because `state` is a sender.
        let _ = state.subscribe().wait_for(|state| !state.downloading).await;
        let state = state.borrow();
        state.usable().map(|(keys, _)| keys).ok_or_else(|| state.error.clone())
    }

    fn state(&self, issuer: &Issuer) -> watch::Sender<State> {
        let (mut entries, now) = (self.entries.lock(), Instant::now());
        if let Some(entry) = entries.get_mut(issuer) {
            entry.used = now;
            return entry.state.clone();
        }
        if entries.len() >= MAX_ISSUERS
            && let Some(oldest) = entries.iter().min_by_key(|(_, entry)| entry.used).map(|(issuer, _)| issuer.clone())
        {
            entries.remove(&oldest);
        }
        let state = watch::Sender::default();
        entries.insert(issuer.clone(), Entry { state: state.clone(), used: now });
        state
    }

    /// Starts a download, unless one is running or has just ended.
    fn refresh(&self, issuer: &Issuer, state: &watch::Sender<State>) {
        let claimed = state.send_if_modified(|state| {
            let due = !state.downloading && state.attempted.is_none_or(|at| at.elapsed() >= MIN_REFRESH_INTERVAL);
            state.downloading |= due;
            due
        });
        if !claimed {
            return;
        }
        let (issuer, state) = (issuer.clone(), state.clone());
        let (source, downloads) = (Arc::clone(&self.source), Arc::clone(&self.downloads));
        self.runtime.spawn(async move {
            let download = async {
                let _permit = downloads.acquire().await;
                download_keys(&*source, &issuer).await
            };
            let outcome = timeout(DOWNLOAD_TIMEOUT, download).await;
            let outcome = outcome.unwrap_or_else(|_| Err("the download timed out".to_owned()));
            if let Err(error) = &outcome {
                tracing::warn!(issuer = ?issuer.url, ?error, "failed to load an issuer's keys");
            }
            state.send_modify(|state| {
                let now = Instant::now();
                (state.downloading, state.attempted) = (false, Some(now));
                match outcome {
                    Ok(keys) => state.keys = Some((keys.into(), now)),
                    Err(error) => state.error = error,
                }
            });
        });
    }
}

impl State {
    /// The keys and their age.
    fn usable(&self) -> Option<(Arc<[SigningKey]>, Duration)> {
        let (keys, loaded) = self.keys.as_ref()?;
        let age = loaded.elapsed();
        (age < MAX_AGE).then(|| (Arc::clone(keys), age))
    }
}

async fn download_keys(source: &dyn Download, issuer: &Issuer) -> Result<Vec<SigningKey>, String> {
    let jwks_uri = match &issuer.jwks_uri {
        Some(jwks_uri) => jwks_uri.clone(),
        None => discover(source, &issuer.url).await?["jwks_uri"].as_str().unwrap_or_default().to_owned(),
    };
    let document = source.download(&jwks_uri).await.map_err(|cause| format!("cannot download the key set: {cause}"))?;
    jwks::parse(&document)
}

/// The issuer's metadata, with a valid `jwks_uri`. Source: OpenID Connect Discovery 1.0, section 4.
pub async fn discover(source: &dyn Download, issuer: &str) -> Result<Value, String> {
    let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let document = source.download(&url).await.map_err(|cause| format!("cannot download {url}: {cause}"))?;
    let metadata: Value = serde_json::from_slice(&document).unwrap_or_default();
    let (Some(named), Some(jwks_uri)) = (metadata["issuer"].as_str(), metadata["jwks_uri"].as_str()) else {
        return Err(format!("{url} is not a JSON object with 'issuer' and 'jwks_uri'"));
    };
    if named != issuer {
        return Err(format!("its discovery document names the issuer '{named:.256}'"));
    }
    check_url(jwks_uri).map_err(|cause| format!("the 'jwks_uri' of its discovery document {cause}"))?;
    Ok(metadata)
}
