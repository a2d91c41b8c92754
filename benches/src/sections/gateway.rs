//! What the gateway adds to a web action: routing, a key, a rate limit and the usage record.

use std::time::Duration;

use anyhow::Context;
use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Map, Value, json};

use super::{Bench, Options};
use crate::{
    comparison::{Comparison, System},
    floor::Runtime,
    http,
    load::{Target, closed_loop},
    report::{Budget, Section},
    whisp::{Backend, Setup, Whisp},
};

/// Budgets apply to the first.
const CLIENTS: [u32; 2] = [1, 8];
const WARM_UP: Duration = Duration::from_secs(1);
const SETTLE: Duration = Duration::from_millis(150);
const MEASURE: Duration = Duration::from_millis(600);
const PAYLOAD: &[u8] = br#"{"name":"bench"}"#;
/// The highest allowed ratio of a gateway call's p50 to the web action's.
const BUDGET: f64 = 1.2;

pub(super) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let rounds = bench.rounds(7, 2);
    let title = format!("gateway calls with a key and a rate limit beside a web action, medians of {rounds} rounds");
    let mut section = Section::new("gateway", title);
    let Some(node) = bench.start("gateway", Setup::new(Backend::Process)).await? else { return Ok(section) };
    // Every case runs this action, and so in the same containers.
    let action = json!({
        "exec": { "kind": "nodejs:default", "code": Runtime::Nodejs.noop() },
        "annotations": [{ "key": "web-export", "value": true }],
    });
    node.call(&node.request("PUT", "/actions/noop", action.to_string().as_bytes())).await?;
    let cases = [
        ("web action", http::request("POST", "/api/v1/web/guest/default/noop.json", None, PAYLOAD)),
        ("gateway, 1 route", deploy(&node, "small", 1, 1).await?),
        ("gateway, 10,000 routes", deploy(&node, "large", 10, 1000).await?),
    ];
    let cases = cases.map(|(name, request)| (name, Target::fixed(node.address(), request, 200)));
    for (_, target) in &cases {
        for count in CLIENTS.into_iter().rev() {
            closed_loop(target, count, SETTLE, bench.time(WARM_UP)).await?;
        }
    }
    let floor = cases[0].0;
    let systems = cases.map(|(name, target)| {
        let system = System::new(name, target).on([&node]);
        if name == floor { system } else { system.against(floor) }
    });
    let comparison =
        Comparison { clients: &CLIENTS, rounds, duration: bench.time(MEASURE), profiler: options.profiler.as_ref() };
    comparison.run(&systems, &mut section).await?;
    node.stop()?;

    for row in &section.rows[..systems.len()] {
        if let Some(over) = &row.over_floor {
            let what = format!("{}, {}, p50 against a web action", row.system, row.load);
            section.budgets.push(Budget::at_most(what, over.p50_ratio, BUDGET, "x"));
        }
    }
    Ok(section)
}

/// Creates `namespace` with `apis` APIs of `operations` routes each, and returns a call of the last route.
async fn deploy(node: &Whisp, namespace: &str, apis: u32, operations: u32) -> anyhow::Result<Vec<u8>> {
    let authorization =
        format!("Basic {}", STANDARD.encode(node.command(&["user", "create", namespace])?.trim_ascii()));
    let post = async |path: &str, body: Value| {
        node.call(&http::request("POST", path, Some(&authorization), body.to_string().as_bytes())).await
    };
    let operation = json!({ "post": { "x-openwhisk": { "url": "/api/v1/web/guest/default/noop.json" } } });
    let paths: Map<_, _> = (1..=operations).map(|number| (format!("/items{number}/run"), operation.clone())).collect();
    for api in 1..=apis {
        let swagger = json!({
            "basePath": format!("/api{api}"),
            "info": {},
            "paths": paths,
            "securityDefinitions": { "key": { "type": "apiKey" } },
            "x-ibm-rate-limit": [{ "rate": 1_000_000_000, "unit": "minute" }],
            "x-ibm-configuration": { "cors": { "enabled": true } },
        });
        let apidoc = json!({ "apidoc": { "namespace": "_", "swagger": swagger } });
        post("/api/v1/web/whisk.system/apimgmt/createApi", apidoc).await?;
    }
    let issued = post(&format!("/api/v1/namespaces/_/apikeys?api=/api{apis}"), json!({})).await?;
    let key = issued["key"].as_str().context("the response has no key")?;
    let request = http::request("POST", &format!("/api/{namespace}/api{apis}/items{operations}/run"), None, PAYLOAD);
    Ok(String::from_utf8(request)?.replacen("\r\n", &format!("\r\nX-API-Key: {key}\r\n"), 1).into_bytes())
}
