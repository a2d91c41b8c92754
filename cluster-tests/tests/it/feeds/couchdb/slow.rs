use std::sync::atomic::{AtomicBool, Ordering};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use cluster_tests::servers::{TestCa, couchdb::JWT_KEY};
use hmac::{Hmac, Mac};
use sha2::Sha256;

use super::*;
use crate::catalog::stand_in::{http, loopback, response};

#[test]
fn the_feed_resumes_after_restarts_of_the_node_and_the_server() {
    let Some(mut couchdb) = CouchDb::start() else { return };
    let mut node = start_node();
    let feed = TestFeed::create(&node, "all", FEED, &couchdb.feed_parameters());

    // `now` is the time of CREATE, not of the next connection.
    node.kill();
    couchdb.write_numbers(0..600);
    node.start_again();
    feed.wait_for_status("the backlog", |status| status["events"] == 600);

    couchdb.kill();
    let status = feed.wait_for_state("retrying");
    assert_contains(&status["lastError"].to_string(), "error connecting to database numbers");
    couchdb.start_again();
    couchdb.write_numbers(600..610);
    assert_eq!(numbers(&feed.wait_for_fires(610)), (0..610).collect::<Vec<_>>());

    // The old sequence means nothing to a new database of the same name.
    couchdb.request("DELETE", "numbers", &Value::Null);
    feed.wait_for_status("the missing database", |status| status["lastError"].to_string().contains("404"));
    couchdb.request("PUT", "numbers", &Value::Null);
    couchdb.write_numbers(610..613);
    assert_eq!(numbers(&feed.wait_for_fires(613)), (0..613).collect::<Vec<_>>());
}

#[test]
fn since_built_in_filters_and_limits() {
    let Some(couchdb) = CouchDb::start() else { return };
    let node = start_node();
    couchdb.write_numbers(0..10);
    let create = |trigger, extra| TestFeed::create(&node, trigger, FEED, &parameters(&couchdb, extra));

    let selector = json!({"since": 0, "filter": "_selector", "query_params": {"selector": {"n": {"$gt": 7}}}});
    let selected = create("selected", selector);
    assert_eq!(numbers(&selected.wait_for_fires(2)), [8, 9]);
    let listed = create("listed", json!({"since": "0", "filter": "_doc_ids", "query_params": {"doc_ids": ["3"]}}));
    assert_eq!(numbers(&listed.wait_for_fires(1)), [3]);

    selected.succeeds("UPDATE", &json!({"query_params": {"selector": {"n": {"$lt": 0}}}}));
    assert_contains(&selected.fails("UPDATE", &json!({"filter": "none/none"})), "404");
    couchdb.request("PUT", "numbers/99", &json!({"n": -1}));
    assert_eq!(numbers(&selected.wait_for_fires(3)), [8, 9, 99]);

    let limited = create("limited", json!({"since": 0, "maxTriggers": 4}));
    assert_eq!(limited.wait_for_state("disabled")["active"], false);
    assert_eq!(limited.wait_for_fires(4).len(), 4);
    assert_contains(
        &limited.fails("UPDATE", &json!({"filter": "_design"})),
        "cannot be updated because it is disabled",
    );

    // Together these exceed the size of a page, and each exceeds that of a payload.
    let sequence = couchdb.request("GET", "numbers", &Value::Null)["update_seq"].take();
    for letter in ["a", "b", "c", "d"] {
        couchdb.request("POST", "numbers/_bulk_docs", &json!({"docs": [{"_id": letter.repeat(3_000_000)}]}));
    }
    couchdb.write_numbers(100..101);
    let large = create("large", json!({"since": sequence}));
    assert_eq!(numbers(&large.wait_for_fires(1)), [100]);
    assert!(large.wait_for_failures(4).iter().all(|failure| failure.contains("a payload may have 900000")));
}

#[test]
fn https_needs_a_trusted_certificate() {
    let ca = TestCa::generate();
    let Some((couchdb, address)) = CouchDb::start_secure(&ca.issue(&["127.0.0.1"])) else { return };
    let node = start_node();
    let secure =
        |pem: Value| parameters(&couchdb, json!({"protocol": null, "port": address.port(), "caCertificate": pem}));
    let feed = TestFeed::new(&node, "all", FEED);
    for pem in [Value::Null, TestCa::generate().pem().into()] {
        assert_contains(&feed.fails("CREATE", &secure(pem)), "invalid peer certificate");
    }
    feed.succeeds("CREATE", &secure(ca.pem().into()));
    Actions::bind(&node, &secure(ca.pem().into())).succeeds("write", json!({"doc": {"_id": "1"}}));
    assert_eq!(numbers(&feed.wait_for_fires(1)), [1]);
}

/// A token for an administrator, which CouchDB accepts if `key` is [`JWT_KEY`].
fn token(key: &str) -> String {
    let encode = |part: Value| URL_SAFE_NO_PAD.encode(part.to_string());
    let claims = encode(json!({"sub": "service", "_couchdb.roles": ["_admin"]}));
    let signed = format!("{}.{claims}", encode(json!({"alg": "HS256", "typ": "JWT"})));
    let signature = Hmac::<Sha256>::new_from_slice(key.as_bytes()).expect("any key").chain_update(&signed).finalize();
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature.into_bytes()))
}

#[test]
fn an_iam_key_is_exchanged_for_a_token() {
    const API_KEY: &str = "iam-secret-55aa";
    let Some(couchdb) = CouchDb::start() else { return };
    let node = start_node();
    let iam = http(loopback(), |request| {
        let grant = "grant_type=urn%3Aibm%3Aparams%3Aoauth%3Agrant-type%3Aapikey&response_type=cloud_iam";
        if request.body != format!("{grant}&apikey={API_KEY}") {
            return response(
                400,
                r#"{"errorCode": "BXNIM0415E", "errorMessage": "Provided API key could not be found."}"#,
            );
        }
        let lifetime = if request.line == "POST /expired" { 0 } else { 3600 };
        response(200, &json!({"access_token": token(JWT_KEY), "expires_in": lifetime}).to_string())
    });
    let account = |key: &str, path: &str| {
        let url = format!("http://{}/{path}", iam.address);
        parameters(&couchdb, json!({"username": null, "password": null, "iamApiKey": key, "iamUrl": url}))
    };
    for (path, exchanges) in [("token", 1), ("expired", 3)] {
        let actions = Actions::bind(&node, &account(API_KEY, path));
        for _ in 0..3 {
            actions.succeeds("read-database", json!({}));
        }
        assert_eq!(iam.received.try_iter().count(), exchanges, "{path}");
    }

    let feed = TestFeed::new(&node, "all", FEED);
    let error = feed.fails("CREATE", &account("unknown-key", "token"));
    assert_contains(&error, "cannot get an IAM token: 400 BXNIM0415E: Provided API key could not be found.");
    feed.succeeds("CREATE", &account(API_KEY, "token"));
    couchdb.write_numbers(0..2);
    assert_eq!(numbers(&feed.wait_for_fires(2)), [0, 1]);
    assert!(!feed.read().to_string().contains(API_KEY) && !node.log().contains(API_KEY));
}

/// CouchDB has no search without an additional service and cannot revoke a token, so a stand-in plays Cloudant.
#[test]
fn search_renews_a_revoked_token_and_follows_no_redirect() {
    let node = start_node();
    let is_revoked = AtomicBool::new(false);
    let cloudant = http(loopback(), move |request| match request.line.as_str() {
        "POST /token" => response(200, r#"{"access_token": "t", "expires_in": 3600}"#),
        "GET /moved" => "HTTP/1.1 307 \r\nLocation: /mail\r\nConnection: close\r\nContent-Length: 0\r\n\r\n".into(),
        _ if is_revoked.fetch_xor(true, Ordering::Relaxed) => response(401, r#"{"error": "unauthorized"}"#),
        _ => response(200, r#"{"total_rows": 0, "rows": []}"#),
    });
    let url = format!("http://{}", cloudant.address);
    let account = json!({"url": url, "iamApiKey": "iam-secret", "iamUrl": format!("{url}/token"), "dbname": "mail"});
    let actions = Actions::bind(&node, &account);
    for _ in 0..2 {
        let search = json!({"docid": "box", "indexname": "by text", "search": {"q": "a:b"}});
        assert_eq!(actions.succeeds("exec-query-search", search), json!({"total_rows": 0, "rows": []}));
    }
    let requests: Vec<_> = cloudant.received.try_iter().collect();
    let (token, search) = ("POST /token", "POST /mail/_design/box/_search/by%20text");
    let lines: Vec<&str> = requests.iter().map(|request| request.line.as_str()).collect();
    assert_eq!(lines, [token, search, search, token, search]);
    assert_eq!((&*requests[1].body, &*requests[1].headers["authorization"]), (r#"{"q":"a:b"}"#, "Bearer t"));
    assert_eq!(actions.fails("read-database", json!({"dbname": "moved"}))["statusCode"], 307);
}
