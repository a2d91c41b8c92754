//! Renews a certificate early if its CA asks for that, as before a revocation (ARI, RFC 9773).
//!
//! Every node asks. All choose the same time in the CA's window, and a renewal is never postponed, so they agree.

use std::{collections::BTreeMap, time::Duration};

use instant_acme::CertificateIdentifier;
use rustls::pki_types::{CertificateDer, Der, pem::PemObject};
use serde_json::Value;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};
use whisp_base::clock;
use x509_parser::{extensions::ParsedExtension, parse_x509_certificate};

use super::{
    schedule::Schedule,
    transport::{LastFault, Transport},
    write,
};
use crate::{
    AcmeConfig, TlsError,
    certificate::{format_time, now},
    cluster::Cluster,
};

/// Also keeps a CA that wants every certificate replaced at once from causing a loop of orders.
const ROUND_INTERVAL: Duration = Duration::from_secs(3600);
/// Delay after a change of the schedule could not be stored.
const STORE_RETRY: Duration = Duration::from_secs(30);
/// The time between two checks of one certificate, unless the CA names another.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(6 * 3600);
const MAX_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// What the CA says about one certificate.
struct Advice {
    renew_at: i64,
    explanation_url: Option<String>,
    ask_again_after: Duration,
}

pub(super) async fn follow(cluster: &Cluster, acme: &AcmeConfig) {
    let mut next_checks = BTreeMap::new();
    loop {
        let checked = check_all(cluster, acme, &mut next_checks).await;
        if let Err(error) = &checked {
            tracing::warn!(%error, "failed to follow the CA's renewal information");
        }
        let is_unstored = matches!(checked, Err(TlsError::Contended | TlsError::Propose(_) | TlsError::Document(_)));
        tokio::time::sleep(if is_unstored { STORE_RETRY } else { ROUND_INTERVAL }).await;
    }
}

/// Checks each certificate whose time in `next_checks`, by [`identifier`], has come.
async fn check_all(
    cluster: &Cluster,
    acme: &AcmeConfig,
    next_checks: &mut BTreeMap<String, i64>,
) -> Result<(), TlsError> {
    next_checks.retain(|_, time| *time > now());
    let schedule = Schedule::read(cluster, acme).await?;
    let mut due = Vec::new();
    for (domain, issued, planned) in schedule.planned_renewals(now()) {
        let id = identifier(&issued.chain).map(|id| id.to_string());
        due.extend(id.filter(|id| !next_checks.contains_key(id)).map(|id| (domain, id, planned)));
    }
    if due.is_empty() {
        return Ok(());
    }
    let transport = Transport::new(acme, LastFault::default())?;
    let directory = parse(transport.get(&acme.directory).await?.body())?;
    let Some(endpoint) = directory["renewalInfo"].as_str() else { return Ok(()) };
    for (domain, id, planned) in due {
        let advice = match ask(&transport, endpoint, &id).await {
            Ok(advice) => advice,
            Err(error) => {
                tracing::warn!(%domain, %error, "failed to read the CA's renewal information");
                continue;
            }
        };
        if advice.renew_at < planned {
            let time = advice.renew_at.max(now());
            write(&cluster.groups, schedule.make_due(domain, time)).await?.ok_or(TlsError::Contended)?;
            let (renewal, explanation) = (format_time(time), advice.explanation_url.as_deref());
            tracing::info!(%domain, %renewal, explanation, "the CA asks for an earlier renewal");
        }
        next_checks.insert(id, now() + advice.ask_again_after.as_secs().cast_signed());
    }
    Ok(())
}

async fn ask(transport: &Transport, endpoint: &str, id: &str) -> Result<Advice, TlsError> {
    let response = transport.get(&format!("{}/{id}", endpoint.trim_end_matches('/'))).await?;
    let info = parse(response.body())?;
    let renew_at = time_in(&info["suggestedWindow"], id);
    let retry_after = whisp_egress::retry_after(response.headers(), clock::now());
    Ok(Advice {
        renew_at: renew_at.ok_or_else(|| TlsError::Order("the suggested window is invalid".to_owned()))?,
        explanation_url: info["explanationURL"].as_str().map(str::to_owned),
        ask_again_after: retry_after.unwrap_or(DEFAULT_INTERVAL).min(MAX_INTERVAL),
    })
}

fn parse(body: &[u8]) -> Result<Value, instant_acme::Error> {
    Ok(serde_json::from_slice(body)?)
}

/// The certificate's time in `window`. Serial numbers are random, so the times spread over it.
fn time_in(window: &Value, id: &str) -> Option<i64> {
    let read = |name: &str| OffsetDateTime::parse(window[name].as_str()?, &Rfc3339).ok();
    let (start, end) = (read("start")?.unix_timestamp(), read("end")?.unix_timestamp());
    (start < end).then(|| start + id.bytes().fold(0, |rest, byte| (rest * 257 + i64::from(byte)) % (end - start)))
}

/// The CA's name for the first certificate of the PEM `chain`. `None` if that does not name its issuer's key.
pub(super) fn identifier(chain: &str) -> Option<CertificateIdentifier<'static>> {
    let der = CertificateDer::from_pem_slice(chain.as_bytes()).ok()?;
    let (_, leaf) = parse_x509_certificate(&der).ok()?;
    let issuer_key = leaf.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(authority) => authority.key_identifier.as_ref(),
        _ => None,
    })?;
    Some(CertificateIdentifier::new(Der::from_slice(issuer_key.0), Der::from_slice(leaf.raw_serial())))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyIdMethod, KeyPair};
    use serde_json::json;

    use super::*;

    #[test]
    fn an_identifier_keeps_the_leading_zero_of_a_serial_number() {
        let mut parameters = CertificateParams::default();
        parameters.serial_number = Some(0x8765_4321_u64.into());
        parameters.key_identifier_method = KeyIdMethod::PreSpecified(vec![0xff; 4]);
        parameters.use_authority_key_identifier_extension = true;
        let certificate = parameters.self_signed(&KeyPair::generate().unwrap()).unwrap();
        assert_eq!(identifier(&certificate.pem()).unwrap().to_string(), "_____w.AIdlQyE");
    }

    #[test]
    fn times_spread_over_a_valid_window() {
        let (early, late) = ("1970-01-01T00:01:00.5Z", "1970-01-01T01:02:00+01:00");
        let times = ["a.b", "a.c"].map(|id| time_in(&json!({ "start": early, "end": late }), id).unwrap());
        assert!(times[0] != times[1] && times.iter().all(|time| (60..120).contains(time)), "{times:?}");
        for (start, end) in [(late, early), (early, early), (early, "soon")] {
            assert_eq!(time_in(&json!({ "start": start, "end": end }), "a.b"), None);
        }
    }
}
