//! The hooks of the repository `ada/engine`, as GitHub's "REST API endpoints for repository webhooks" describes them.

use std::{
    collections::{BTreeMap, HashMap},
    io::{self, BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex},
};

use serde_json::{Value, json};

pub const ACCESS_TOKEN: &str = "the-access-token";
const HOOKS: &str = "/api/v3/repos/ada/engine/hooks";

pub struct StandIn {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
    /// Hooks with a lower id existed at the start.
    first_id: u64,
}

#[derive(Default)]
struct State {
    hooks: BTreeMap<u64, Value>,
    next_id: u64,
    is_limited: bool,
    limited_requests: usize,
}

impl StandIn {
    /// Starts with `others` hooks. The server ends with the test's process.
    pub fn start(others: u64) -> Self {
        let hook = |id| (id, json!({ "id": id, "config": { "url": format!("https://ci.test/{id}") } }));
        let state = State { hooks: (0..others).map(hook).collect(), next_id: others, ..State::default() };
        let (listener, state) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(Mutex::new(state)));
        let stand_in = Self { address: listener.local_addr().unwrap(), state: Arc::clone(&state), first_id: others };
        // A connection fails only if its client went away, which that client's assertions show.
        std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| _ = serve(&stream, &state)));
        stand_in
    }

    /// With a path, like that of GitHub Enterprise Server.
    pub fn url(&self) -> String {
        format!("http://{}/api/v3", self.address)
    }

    /// The hooks that were added since the start, with their secrets.
    pub fn added(&self) -> Vec<Value> {
        self.state.lock().unwrap().hooks.range(self.first_id..).map(|(_, hook)| hook.clone()).collect()
    }

    /// How many of the initial hooks are left.
    pub fn others(&self) -> usize {
        self.state.lock().unwrap().hooks.range(..self.first_id).count()
    }

    pub fn limit_rate(&self, is_limited: bool) {
        self.state.lock().unwrap().is_limited = is_limited;
    }

    pub fn limited_requests(&self) -> usize {
        self.state.lock().unwrap().limited_requests
    }
}

fn serve(mut stream: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let Some((request, headers)) = head.split_first() else { return Ok(()) };
    let headers = headers.iter().filter_map(|line| line.split_once(": "));
    let headers: HashMap<String, &str> = headers.map(|(name, value)| (name.to_lowercase(), value)).collect();
    let mut body = vec![0; headers.get("content-length").map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body)?;

    let mut state = state.lock().unwrap();
    let words: Vec<&str> = request.split(' ').collect();
    let (status, body) = if !headers.contains_key("user-agent") {
        (403, json!({ "message": "Request forbidden by administrative rules." }))
    } else if headers.get("authorization") != Some(&format!("Bearer {ACCESS_TOKEN}").as_str()) {
        (401, json!({ "message": "Bad credentials" }))
    } else if state.is_limited {
        state.limited_requests += 1;
        (403, json!({ "message": "API rate limit exceeded" }))
    } else {
        let found = state.handle(words[0], words[1], serde_json::from_slice(&body).unwrap_or_default());
        found.unwrap_or((404, json!({ "message": "Not Found" })))
    };
    let (body, remaining) = (if status == 204 { String::new() } else { body.to_string() }, u8::from(!state.is_limited));
    let headers = format!("x-ratelimit-remaining: {remaining}\r\ncontent-length: {}\r\nconnection: close", body.len());
    stream.write_all(format!("HTTP/1.1 {status} Status\r\n{headers}\r\n\r\n{body}").as_bytes())
}

impl State {
    fn handle(&mut self, method: &str, target: &str, mut hook: Value) -> Option<(u16, Value)> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let parameter = |name| query.split('&').find_map(|pair| pair.strip_prefix(name)?.parse::<usize>().ok());
        let invalid = |message: String| {
            Some((
                422,
                json!({ "message": "Validation Failed", "errors": [{ "resource": "Hook", "message": message }] }),
            ))
        };
        let mut events = hook["events"].as_array().into_iter().flatten().filter_map(Value::as_str);
        if let Some(event) = events.find(|event| !["push", "issues"].contains(event)) {
            return invalid(format!("{event} is not a valid event"));
        }
        match (method, path.strip_prefix(HOOKS)?.strip_prefix('/').and_then(|id| id.parse::<u64>().ok())) {
            ("GET", None) => {
                let (size, page) = (parameter("per_page=").unwrap_or(30).min(100), parameter("page=").unwrap_or(1));
                Some((200, self.hooks.values().skip((page - 1) * size).take(size).map(masked).collect()))
            }
            ("POST", None) if self.hooks.values().any(|other| other["config"]["url"] == hook["config"]["url"]) => {
                invalid("Hook already exists on this repository".into())
            }
            ("POST", None) => {
                hook["id"] = json!(self.next_id);
                self.hooks.insert(self.next_id, hook.clone());
                self.next_id += 1;
                Some((201, masked(&hook)))
            }
            // `config` is replaced as a whole, so a secret that is not repeated is lost.
            ("PATCH", Some(id)) => {
                let stored = self.hooks.get_mut(&id)?;
                stored.as_object_mut()?.extend(hook.as_object()?.clone());
                Some((200, masked(stored)))
            }
            ("DELETE", Some(id)) => self.hooks.remove(&id).map(|_| (204, Value::Null)),
            _ => None,
        }
    }
}

fn masked(hook: &Value) -> Value {
    let mut hook = hook.clone();
    hook["config"]["secret"] = json!("********");
    hook
}
