//! Warm blocking invocations over HTTPS: the node's own listener against nginx in front of its plain one. Both use the
//! same certificate, TLS 1.3 and kept-alive connections.

use std::{fs, sync::Arc, time::Duration};

use rustls::{ClientConfig, RootCertStore};

use super::{Bench, Options, clients};
use crate::{
    comparison::{Comparison, System},
    floor::{Interpreter, Runtime},
    http::Address,
    load::{Target, closed_loop},
    peers::nginx,
    report::{Budget, Section},
    whisp::{Backend, Setup},
};

const PLAIN: &str = "whisp, HTTP";
const OWN: &str = "whisp, HTTPS";
const NGINX: &str = "nginx, HTTPS, in front of whisp";
const CLIENTS: [u32; 3] = [1, 8, 32];
const WARM_UP: Duration = Duration::from_secs(3);
const MEASURE: Duration = Duration::from_millis(600);

pub(super) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let rounds = bench.rounds(5, 2);
    let title = format!("blocking invocations of a warm Node.js no-op over HTTPS, medians of {rounds} rounds");
    let mut section = Section::new("tls", title);

    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    let pem = bench.folder.join("tls.pem");
    fs::write(&pem, identity.cert.pem() + &identity.signing_key.serialize_pem())?;
    let mut roots = RootCertStore::empty();
    roots.add(identity.cert.der().clone())?;
    #[expect(deprecated, reason = "ring lacks post-quantum key exchange, and is the provider that the node uses")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let client = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[&rustls::version::TLS13])?;
    let client = Arc::new(client.with_root_certificates(roots).with_no_client_auth());

    let own = whisp_testkit::free_address();
    let mut setup = Setup::new(Backend::Process);
    setup.tables = format!("[tls]\naddr = \"{own}\"\ncertificates = [{{ cert = {pem:?} }}]\n");
    let Some(node) = bench.start("tls", setup).await? else { return Ok(section) };
    node.put_noop("noop", Runtime::Nodejs, &Interpreter::find(Runtime::Nodejs, &bench.folder)?.kind()).await?;
    let calls = |address: Address| Target::fixed(address, node.blocking_invoke("noop"), 200);
    let mut systems = vec![
        System::new(PLAIN, calls(node.address())).on([&node]),
        System::new(OWN, calls(Address::Tls(own, Arc::clone(&client)))).against(PLAIN).on([&node]),
    ];
    let nginx = nginx::start(&bench.folder, &node.address(), Some(&pem)).await?;
    match &nginx {
        Some((nginx, _)) => systems.push(System::new(NGINX, calls(Address::Tls(nginx.address, client))).against(PLAIN)),
        None => section.warnings.push("nginx is not installed".to_owned()),
    }
    closed_loop(&calls(node.address()), CLIENTS[2], Duration::ZERO, bench.time(WARM_UP)).await?;
    let comparison =
        Comparison { clients: &CLIENTS, rounds, duration: bench.time(MEASURE), profiler: options.profiler.as_ref() };
    comparison.run(&systems, &mut section).await?;
    for count in CLIENTS {
        if let Some(ratio) = section.ratio(OWN, NGINX, count) {
            let what = format!("HTTPS throughput relative to nginx, {}", clients(count));
            section.budgets.push(Budget::at_least(what, ratio.rate_ratio, 1.0, "x"));
        }
    }
    drop(nginx);
    node.stop()?;
    Ok(section)
}
