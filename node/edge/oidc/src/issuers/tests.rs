//! The cache against a scripted issuer, on a paused clock.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use tokio::time::{advance, sleep};

use super::*;

const URL: &str = "https://issuer.test";

#[derive(Default)]
struct Server {
    documents: Mutex<HashMap<String, Value>>,
    requests: Mutex<Vec<String>>,
}

#[async_trait]
impl Download for Server {
    async fn download(&self, url: &str) -> Result<Bytes, String> {
        self.requests.lock().push(url.to_owned());
        sleep(Duration::from_millis(10)).await;
        self.documents.lock().get(url).map(|document| document.to_string().into()).ok_or_else(|| "404".to_owned())
    }
}

impl Server {
    fn describe(&self, issuer: &str, jwks_uri: &str) {
        let url = format!("{URL}/.well-known/openid-configuration");
        self.documents.lock().insert(url, json!({ "issuer": issuer, "jwks_uri": jwks_uri }));
    }

    fn publish(&self, id: &str) {
        self.describe(URL, "https://issuer.test/keys");
        let key = json!({ "kty": "OKP", "crv": "Ed25519", "kid": id, "x": bytes(32) });
        self.documents.lock().insert(format!("{URL}/keys"), json!({ "keys": [key] }));
    }

    fn downloads(&self) -> usize {
        self.requests.lock().iter().filter(|url| url.ends_with("configuration")).count()
    }
}

fn bytes(length: usize) -> String {
    URL_SAFE_NO_PAD.encode(vec![0x81; length])
}

fn start() -> (Arc<Server>, Issuers) {
    let server = Arc::new(Server::default());
    (Arc::clone(&server), Issuers::new(server, Handle::current()))
}

/// The id of the key that a token with `key_id` is checked against.
async fn known(issuers: &Issuers, key_id: &str) -> Result<String, String> {
    let keys = issuers.keys(&Issuer { url: URL.to_owned(), jwks_uri: None }, Some(key_id)).await?;
    Ok(keys[0].id.clone().unwrap())
}

#[tokio::test(start_paused = true)]
async fn unknown_key_ids_cause_downloads_at_a_bounded_rate() {
    let (server, issuers) = start();
    server.publish("old");
    let (first, second) = tokio::join!(known(&issuers, "old"), known(&issuers, "old"));
    assert_eq!((first.unwrap(), second.unwrap(), server.downloads()), ("old".into(), "old".into(), 1));
    server.publish("new");
    assert_eq!((known(&issuers, "new").await.unwrap(), server.downloads()), ("old".into(), 1));
    advance(MIN_REFRESH_INTERVAL).await;
    assert_eq!((known(&issuers, "old").await.unwrap(), server.downloads()), ("old".into(), 1));
    for key_id in ["new", "forged", "forged too"] {
        assert_eq!((known(&issuers, key_id).await.unwrap(), server.downloads()), ("new".into(), 2));
    }
}

#[tokio::test(start_paused = true)]
async fn old_keys_are_refreshed_in_the_background_and_bridge_an_outage() {
    let (server, issuers) = start();
    server.publish("old");
    known(&issuers, "old").await.unwrap();
    server.publish("new");
    advance(REFRESH_AGE).await;
    assert_eq!(known(&issuers, "old").await.unwrap(), "old");
    sleep(Duration::from_secs(1)).await;
    assert_eq!((server.downloads(), known(&issuers, "old").await.unwrap()), (2, "new".into()));

    server.documents.lock().clear();
    advance(MAX_AGE / 2).await;
    assert_eq!(known(&issuers, "unknown").await.unwrap(), "new");
    advance(MAX_AGE / 2).await;
    assert!(known(&issuers, "new").await.unwrap_err().ends_with("openid-configuration: 404"));
    server.publish("new");
    advance(MIN_REFRESH_INTERVAL).await;
    assert_eq!(known(&issuers, "new").await.unwrap(), "new");
}

#[tokio::test(start_paused = true)]
async fn discovery_must_name_the_issuer_and_a_secure_key_set() {
    for (issuer, jwks_uri, cause) in [
        ("https://other.test", "https://issuer.test/keys", "names the issuer 'https://other.test'"),
        (URL, "http://issuer.test/keys", "must be an https URL"),
    ] {
        let (server, issuers) = start();
        server.describe(issuer, jwks_uri);
        assert!(known(&issuers, "any").await.unwrap_err().ends_with(cause));
        assert_eq!(server.requests.lock().len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn the_least_recently_used_issuer_is_evicted() {
    let (_, issuers) = start();
    let issuer = |number: usize| Issuer { url: format!("{URL}/{number}"), jwks_uri: None };
    for number in (0..MAX_ISSUERS).chain([0, MAX_ISSUERS]) {
        issuers.state(&issuer(number));
        advance(Duration::from_millis(1)).await;
    }
    let entries = issuers.entries.lock();
    assert!(entries.len() == MAX_ISSUERS && entries.contains_key(&issuer(0)) && !entries.contains_key(&issuer(1)));
}

#[test]
fn only_sound_signing_keys_are_kept() {
    let rsa = |id: &str, length| json!({ "kid": id, "kty": "RSA", "n": bytes(length), "e": "AQAB" });
    let with = |name: &str, value: Value| {
        let mut key = rsa(name, 256);
        key[name] = value;
        key
    };
    let unusable = vec![
        rsa("short", 128),
        rsa("long", 1024),
        with("use", json!("enc")),
        with("key_ops", json!(["encrypt"])),
        with("alg", json!("HS256")),
        json!({ "kty": "oct", "k": bytes(32) }),
        json!({ "kty": "OKP", "crv": "Ed25519", "x": bytes(31) }),
        json!({ "kty": "EC", "crv": "P-521", "x": bytes(66), "y": bytes(66) }),
        json!(null),
    ];
    let parse = |keys: &[Value]| jwks::parse(json!({ "keys": keys }).to_string().as_bytes());
    assert!(parse(&unusable).err().unwrap().contains("no signing key"));
    let keys = parse(&[unusable, vec![with("alg", json!("PS256"))]].concat()).unwrap();
    let fits = |key_id, algorithm: &str| keys[0].fits(key_id, algorithm.parse().unwrap());
    assert!(keys.len() == 1 && fits(Some("alg"), "PS256") && fits(None, "PS256"));
    assert!(!fits(Some("alg"), "RS256") && !fits(Some("other"), "PS256"));
    assert!(parse(&vec![rsa("many", 256); 65]).err().unwrap().contains("more than 64"));
    assert!(jwks::parse(b"<html>").err().unwrap().contains("not a JSON object"));
}
