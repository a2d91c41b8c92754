//! What real CAs do beyond a plain order: they fail now and then, demand an external account, and recall certificates.

use cluster_tests::{https::LISTENER, servers::pebble::Pebble, wait};

use super::{LONG, serve, wait_for_certificate};
use crate::tls::{TIMEOUT, start, wait_for_problem};

#[test]
fn an_order_survives_a_lost_response_at_each_step() {
    let Some(mut pebble) = Pebble::new() else { return };
    let relay = pebble.relay();
    let mut faults = vec![
        ("GET /dir", "503 Service Unavailable\r\nRetry-After: 1"),
        ("POST /authZ", "404 Not Found"),
        ("POST /chalZ", "500 Internal Server Error"),
        ("POST /finalize-order", "502 Bad Gateway"),
        ("POST /certZ", "404 Not Found"),
    ];
    let (acme, _ca_file) = serve(move |request| {
        let response = relay(request);
        let Some(index) = faults.iter().position(|(line, _)| request.starts_with(line)) else { return response };
        format!("HTTP/1.1 {}\r\nConnection: close\r\nContent-Length: 6\r\n\r\n<html>", faults.remove(index).1)
    });
    let node = start(&format!("{LISTENER}{acme}"));
    pebble.start(node.address().port(), LONG);
    node.command(&["domain", "grant", "fn.test", "tester"]);
    wait_for_certificate(&node, "fn.test", &pebble.root());
    assert_eq!(pebble.issued(), 1);
    let log = node.log();
    assert_eq!(log.matches("repeating a step").count(), 5, "{log}");
    assert!(log.contains("answered 502 Bad Gateway"), "{log}");
}

#[test]
fn a_ca_demands_an_external_account_and_an_early_renewal() {
    let Some(mut pebble) = Pebble::recent() else { return };
    let config = format!("{LISTENER}{}", pebble.config(&[]));
    let mut node = start(&config);
    pebble.start(node.address().port(), LONG);
    node.command(&["domain", "grant", "fn.test", "tester"]);
    wait_for_problem(&node, "set tls.acme.eab_key_id");

    node.stop();
    node.configure(&format!("{config}eab_key_id = 'ops'\neab_hmac_key = '{}'\n", Pebble::HMAC_KEY));
    node.start_again();
    node.command(&["tls", "renew", "fn.test"]);
    let root = pebble.root();
    let first = wait_for_certificate(&node, "fn.test", &root);

    // A node asks at its start, and then not for hours.
    node.stop();
    pebble.ask_for_renewal(&first);
    node.start_again();
    wait::until(TIMEOUT, "the renewal", || wait_for_certificate(&node, "fn.test", &root) != first);
    assert!(pebble.log().contains("is a replacement of"), "{}", pebble.log());
    assert_eq!(pebble.issued(), 2);
    assert!(!node.log().contains(Pebble::HMAC_KEY));
}
