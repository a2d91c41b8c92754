//! Certificates from ACME, against Pebble.

mod issuers;
mod labels;

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    sync::Arc,
    time::Duration,
};

use cluster_tests::{
    https::{self, LISTENER},
    node::{TestNode, free_address, program},
    servers::{TestCa, pebble::Pebble},
    wait,
};
use rustls::{
    ServerConfig, ServerConnection, StreamOwned,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};

use super::{TIMEOUT, problems, start, wait_for_problem};

const LONG: Duration = Duration::from_secs(90 * 86_400);

fn wait_for_certificate(node: &TestNode, domain: &str, root: &str) -> Vec<u8> {
    let address = https::address(node);
    wait::eventually(TIMEOUT, domain, || {
        https::certificate(address, domain, root).map_err(|error| format!("{error}; {}", problems(node)))
    })
}

#[test]
fn failures_are_explained_and_configured_and_granted_domains_get_certificates() {
    let Some(mut pebble) = Pebble::new() else { return };
    let node = start(&format!("{LISTENER}{}", pebble.config(&["fn.test"])));
    let (address, cluster_ca) = (https::address(&node), https::cluster_ca(&node));
    wait_for_problem(&node, "Connection refused");
    https::connect(address, "fn.test", &cluster_ca).expect("the cluster's CA stands in");

    // The challenge goes to a port where nothing listens.
    pebble.start(free_address().port(), LONG);
    node.command(&["tls", "renew", "fn.test"]);
    wait_for_problem(&node, "urn:ietf:params:acme:error:connection");
    assert!(node.log().contains("the ACME order for fn.test failed"));

    // After its restart, Pebble no longer knows the cluster's account.
    pebble.stop();
    pebble.start(node.address().port(), LONG);
    node.command(&["tls", "renew", "FN.test"]);
    let root = pebble.root();
    let first = wait_for_certificate(&node, "fn.test", &root);
    assert_eq!(problems(&node), "");

    node.command(&["domain", "grant", "shop.test", "tester"]);
    wait_for_certificate(&node, "shop.test", &root);
    assert!(node.api().get("//metrics").text.contains(r#"expiry_seconds{source="acme",name="shop.test"}"#));
    let (metrics, name) = (node.api().get("//metrics").text, r#"lifetime_seconds{source="acme",name="shop.test"} "#);
    let lifetime: u64 = metrics.split_once(name).unwrap().1.lines().next().unwrap().parse().unwrap();
    assert!(lifetime.abs_diff(LONG.as_secs()) <= 1, "{lifetime}");
    node.command(&["domain", "revoke", "shop.test"]);
    wait::until(TIMEOUT, "the revoked domain's certificate to go", || {
        https::connect(address, "shop.test", &root).is_err()
    });
    let refused = node.try_command(&["tls", "renew", "shop.test"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("ACME does not manage"), "{refused:?}");
    node.api().get("//.well-known/acme-challenge/unknown").expect(404);
    assert_eq!(pebble.issued(), 2);

    // A failed renewal keeps the certificate.
    pebble.stop();
    node.command(&["tls", "renew", "fn.test"]);
    wait_for_problem(&node, "Connection refused");
    assert_eq!(https::certificate(address, "fn.test", &root).unwrap(), first);
}

/// A CA that always sends `response`.
fn stand_in(response: String) -> (String, tempfile::NamedTempFile) {
    serve(move |_| response.clone())
}

fn read_request(stream: impl Read) -> String {
    let mut reader = BufReader::new(stream);
    let head: Vec<_> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut request = head.join("\r\n") + "\r\n\r\n";
    reader.take(length.unwrap_or(0)).read_to_string(&mut request).unwrap();
    request
}

/// Starts a CA that answers one request on each connection and keeps it open. Returns its `[tls.acme]` table, and the
/// file that the table names.
fn serve(mut answer: impl FnMut(&str) -> String + Send + 'static) -> (String, tempfile::NamedTempFile) {
    let (ca, listener) = (TestCa::generate(), TcpListener::bind("127.0.0.1:0").unwrap());
    let (identity, address) = (ca.issue(&["127.0.0.1"]), listener.local_addr().unwrap());
    let ca_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&ca_file, ca.pem()).unwrap();
    let chain = vec![CertificateDer::from_pem_slice(identity.certificate.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).unwrap();
    let builder = ServerConfig::builder_with_provider(https::provider().into()).with_safe_default_protocol_versions();
    let tls = Arc::new(builder.unwrap().with_no_client_auth().with_single_cert(chain, key).unwrap());
    std::thread::spawn(move || {
        let mut open = Vec::new();
        for connection in listener.incoming().flatten() {
            let mut stream = StreamOwned::new(ServerConnection::new(Arc::clone(&tls)).unwrap(), connection);
            let response = answer(&read_request(&mut stream));
            stream.write_all(response.as_bytes()).unwrap();
            open.push(stream);
        }
    });
    let directory = format!("directory = 'https://{address}/dir'\nca_file = {:?}", ca_file.path());
    (format!("[tls.acme]\naccept_terms = true\n{directory}\n"), ca_file)
}

/// Pebble has no rate limits, so a stand-in refuses.
#[test]
fn a_rate_limit_sets_the_time_of_the_next_order() {
    let problem = r#"{"type": "urn:ietf:params:acme:error:rateLimited", "status": 429}"#;
    let head = "HTTP/1.1 429 Too Many Requests\r\nRetry-After: 172800\r\nConnection: close";
    let (acme, _ca_file) = stand_in(format!("{head}\r\nContent-Length: {}\r\n\r\n{problem}", problem.len()));
    let started = jiff::Timestamp::now();
    let node = start(&format!("{LISTENER}{acme}domains = ['fn.test']\n"));
    wait_for_problem(&node, "next attempt by ");
    let problem = problems(&node);
    let next: jiff::Timestamp = problem.split_once("next attempt by ").unwrap().1[..20].parse().unwrap();
    assert!((172_800..173_400).contains(&(next.as_second() - started.as_second())), "{problem}");
}

mod slow {
    use cluster_tests::cluster::{Cluster, RELAXED, with_config};

    use super::*;

    #[test]
    fn a_cluster_orders_once_and_any_node_answers_the_challenge() {
        let Some(mut pebble) = Pebble::new() else { return };
        let config = format!("{RELAXED}{LISTENER}{}", pebble.config(&[]));
        let mut cluster = Cluster::start_like(program(), 3, with_config(&config));
        // The node that gets the challenges has no TLS settings, so it cannot be the one that orders.
        cluster.nodes[2].stop();
        cluster.nodes[2].configure(RELAXED);
        cluster.nodes[2].start_again();
        cluster.settle();
        pebble.start(cluster.nodes[2].address().port(), LONG);
        let (root, domains) = (pebble.root(), ["a.test", "b.test", "c.test"]);
        for domain in domains {
            cluster.nodes[2].command(&["domain", "grant", domain, "tester"]);
        }
        let served = |node: &TestNode| domains.map(|domain| wait_for_certificate(node, domain, &root));
        let certificates = served(&cluster.nodes[0]);
        assert_eq!(served(&cluster.nodes[1]), certificates);

        cluster.nodes[0].kill();
        cluster.nodes[0].start_again();
        cluster.join();
        assert_eq!([served(&cluster.nodes[0]), served(&cluster.nodes[3])], [certificates.clone(), certificates]);
        assert_eq!(pebble.issued(), domains.len());
    }

    #[test]
    fn a_certificate_is_renewed_without_a_command() {
        let Some(mut pebble) = Pebble::new() else { return };
        let node = start(&format!("{LISTENER}{}", pebble.config(&[])));
        pebble.start(node.address().port(), Duration::from_secs(15));
        node.command(&["domain", "grant", "short.test", "tester"]);
        let root = pebble.root();
        let first = wait_for_certificate(&node, "short.test", &root);
        wait::until(TIMEOUT, "the renewal", || wait_for_certificate(&node, "short.test", &root) != first);
    }
}
