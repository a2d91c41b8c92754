//! The trial actions, and how one is run in a container of its own.

use std::{net::SocketAddr, time::Duration};

use protocol::{
    ActivationStatus, ByteSize,
    action_proxy::{Init, InitCode, Run},
    activation::Response,
};
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;
use whisp_base::clock;
use whisp_containers::{
    backend::{Backend, CONNECT_RETRY, Container, ContainerRequest, ContainerSpec, LogRequest, Loss, has_ended},
    kinds::Kinds,
    runtime::{
        AnswerLimits, CallOutcome, Endpoint, InitVerdict, Observed, ProxyConnection, RunVerdict, classify_init,
        classify_run,
    },
};

use crate::config::NodeConfig;

/// For each of connecting, `/init` and `/run`.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long an action waits for the API or a name server.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(6);
/// Lines of a failed action's log that are shown, from its end.
const LOG_LINES: usize = 5;

/// Calls the API and looks up a name. `.invalid` never resolves, so "not found" proves that a name server answers.
const NODEJS: &str = "async function main({ host, port, timeout }) {
  if (!host) return { ran: true };
  const attempt = (start) => new Promise((resolve) => {
    setTimeout(resolve, timeout * 1000, 'timed out').unref();
    start(resolve);
  });
  const api = attempt((done) => require('http')
    .get({ host, port, path: '/ping', agent: false }, () => done(null))
    .on('error', (error) => done(error.message)));
  const dns = attempt((done) => require('dns')
    .lookup('whisp-doctor.invalid.', 4, (error) => done(error && error.code !== 'ENOTFOUND' ? error.code : null)));
  return { ran: true, api_error: await api, dns_error: await dns };
}";

/// The same as [`NODEJS`].
const PYTHON: &str = "import http.client, socket, threading

def main(args):
    if not args['host']:
        return {'ran': True}
    result = {'ran': True, 'api_error': None, 'dns_error': 'timed out'}

    def look_up():
        try:
            socket.getaddrinfo('whisp-doctor.invalid.', None, socket.AF_INET)
            result['dns_error'] = None
        except OSError as error:
            result['dns_error'] = None if error.errno in (socket.EAI_NONAME, socket.EAI_NODATA) else str(error)

    lookup = threading.Thread(target=look_up, daemon=True)
    lookup.start()
    try:
        connection = http.client.HTTPConnection(args['host'], args['port'], timeout=args['timeout'])
        connection.request('GET', '/ping')
        connection.getresponse()
    except (OSError, http.client.HTTPException) as error:
        result['api_error'] = str(error)
    lookup.join(args['timeout'])
    return dict(result)
";

const SHELL: &str = "#!/bin/sh\necho '{\"ran\": true}'\n";

pub(super) struct Action {
    pub kind: String,
    /// Whether the code can test the API and DNS.
    pub tests_network: bool,
    image: Option<&'static str>,
    code: &'static str,
}

#[derive(Deserialize)]
pub(super) struct TrialResult {
    ran: bool,
    pub api_error: Option<String>,
    pub dns_error: Option<String>,
}

impl Action {
    /// One action each for the default Node.js and Python and, on the process back end, one executable.
    pub fn all(backend: &dyn Backend, kinds: &Kinds) -> Vec<Self> {
        let interpreted = [("nodejs:default", NODEJS), ("python:default", PYTHON)].into_iter();
        let interpreted = interpreted.filter_map(|(kind, code)| {
            Some(Self { kind: kinds.resolve(kind)?, tests_network: true, image: None, code })
        });
        // The same launcher starts the executables of all compiled kinds.
        let executable = (backend.name() == "process").then(|| Self {
            kind: "blackbox".to_owned(),
            tests_network: false,
            image: Some("openwhisk/dockerskeleton"),
            code: SHELL,
        });
        // A trial must not download an image into the scratch directory.
        let on_host = |action: &Self| !backend.images().is_some_and(|images| images.runs(&action.kind, action.image));
        interpreted.chain(executable).filter(on_host).collect()
    }

    /// Where to look if this action fails.
    pub fn fix(&self, backend: &dyn Backend) -> &'static str {
        match (backend.name(), self.image) {
            ("docker", _) => "check that the engine can pull and start this kind's image",
            (_, None) => "repair this kind's interpreter, or map the kind to another (docs/functions/runtimes.md)",
            (_, Some(_)) => "let all users execute the whisp program, and keep the data directory off noexec mounts",
        }
    }

    /// Runs the action, which tests the network if `api` is given.
    ///
    /// # Errors
    /// What went wrong, followed by the end of the action's log.
    pub async fn run(
        &self,
        backend: &dyn Backend,
        config: &NodeConfig,
        api: Option<SocketAddr>,
    ) -> Result<TrialResult, String> {
        let spec = ContainerSpec {
            name: format!("wsk0_doctor_{}", self.kind.replace(|c: char| !c.is_ascii_alphanumeric(), "_")),
            kind: self.kind.clone(),
            image: self.image.map(str::to_owned),
            memory: ByteSize::mib(config.limits.memory_mb.standard.into()),
            env: Vec::new(),
        };
        let request = ContainerRequest::function(spec);
        let mut container = backend.start(request).await.map_err(|error| error.to_string())?;
        let mut outcome = self.activate(&mut *container, api).await;
        if let Err(cause) = &mut outcome {
            let request = LogRequest { limit: ByteSize::kib(64), wait_for_sentinels: false, developer_error: true };
            let lines = container.collect_logs(request).await.lines;
            cause.extend(lines[lines.len().saturating_sub(LOG_LINES)..].iter().map(|line| format!("\n{line}")));
        }
        container.destroy().await;
        outcome
    }

    async fn activate(&self, container: &mut dyn Container, api: Option<SocketAddr>) -> Result<TrialResult, String> {
        let mut connection = connect(container).await?;
        let init = Init { name: "doctor", main: None, code: Some(InitCode::Text(self.code)), env: &[] };
        let (outcome, loss) = call(container, &mut connection, Endpoint::Init, &init.body()).await;
        match classify_init(&outcome, TIMEOUT, loss) {
            InitVerdict::Initialized => {}
            InitVerdict::Reschedule => return Err("its container ended before the action was loaded".to_owned()),
            InitVerdict::Failed { response, .. } => return Err(result_text(&response).to_owned()),
        }
        if !connection.is_usable() {
            connection = connect(container).await?;
        }
        let (host, port) = api.map(|api| (api.ip(), api.port())).unzip();
        let run = Run {
            value: &json!({ "host": host, "port": port, "timeout": NETWORK_TIMEOUT.as_secs() }).to_string(),
            namespace: "doctor",
            action_name: "/doctor/doctor",
            action_version: "0.0.1",
            activation_id: "00000000000000000000000000000000",
            transaction_id: "doctor",
            deadline_ms: clock::unix_ms() + TIMEOUT.as_millis() as u64,
            api_key: None,
        };
        let (outcome, loss) = call(container, &mut connection, Endpoint::Run, &run.body()).await;
        let RunVerdict::Finished { response, .. } = classify_run(&outcome, TIMEOUT, loss) else {
            return Err("its container ended before the action ran".to_owned());
        };
        match serde_json::from_str(result_text(&response)) {
            Ok(result @ TrialResult { ran: true, .. }) if response.status == ActivationStatus::Success => Ok(result),
            _ => Err(result_text(&response).to_owned()),
        }
    }
}

/// Waits for a new container to listen.
async fn connect(container: &mut dyn Container) -> Result<ProxyConnection, String> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match container.connect().await.and_then(ProxyConnection::new) {
            Ok(connection) => return Ok(connection),
            Err(error) if has_ended(&error) || Instant::now() >= deadline => {
                return Err(format!("cannot connect to its container: {error}"));
            }
            Err(_) => tokio::time::sleep(CONNECT_RETRY).await,
        }
    }
}

async fn call(
    container: &mut dyn Container,
    connection: &mut ProxyConnection,
    endpoint: Endpoint,
    body: &str,
) -> (CallOutcome, Loss) {
    let outcome = tokio::select! {
        outcome = connection.call(endpoint, body.as_bytes(), TIMEOUT, AnswerLimits::default()) => outcome,
        never = container.drain_logs() => match never {},
    };
    let loss = match outcome.observed {
        Observed::Lost(_) => container.why_lost(endpoint).await,
        _ => Loss::Unexplained,
    };
    (outcome, loss)
}

fn result_text(response: &Response) -> &str {
    response.result.as_ref().map_or("no result", |result| result.as_str())
}
