//! A webhook that receives notifications. Its thread ends with the test's process.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
};

use serde_json::Value;

use crate::{feeds::TIMEOUT, wait};

/// The secret part of the URL.
pub const URL_TOKEN: &str = "made-up-url-token";

#[derive(Clone)]
pub struct NotificationReceiver {
    pub url: String,
    state: Arc<Mutex<State>>,
}

struct State {
    status: u16,
    /// Whole lines.
    headers: String,
    accepted: Vec<Value>,
}

impl NotificationReceiver {
    /// # Panics
    /// If it cannot listen at `address`.
    pub fn start(address: Ipv4Addr) -> Self {
        let listener = TcpListener::bind((address, 0)).expect("a free port");
        let url = format!("http://{}/{URL_TOKEN}", listener.local_addr().expect("an address"));
        let receiver = Self {
            url,
            state: Arc::new(Mutex::new(State { status: 200, headers: String::new(), accepted: Vec::new() })),
        };
        let shared = receiver.clone();
        thread::spawn(move || {
            for connection in listener.incoming().flatten() {
                let shared = shared.clone();
                thread::spawn(move || shared.answer(&connection));
            }
        });
        receiver
    }

    /// Only 200 accepts a message.
    pub fn answer_with(&self, status: u16) {
        self.state().status = status;
    }

    /// Refuses messages with 429 and a `Retry-After`.
    pub fn ask_to_wait(&self, seconds: u64) {
        let mut state = self.state();
        (state.status, state.headers) = (429, format!("Retry-After: {seconds}\r\n"));
    }

    pub fn messages(&self) -> Vec<Value> {
        self.state().accepted.clone()
    }

    pub fn events(&self) -> Vec<Value> {
        self.messages().iter().filter_map(|message| message["events"].as_array()).flatten().cloned().collect()
    }

    /// The first event that `label` describes, as in `failing work report` or `failing cluster node_down n2`.
    #[track_caller]
    pub fn wait_for(&self, label: &str) -> Value {
        wait::eventually(TIMEOUT, label, || {
            let events = self.events();
            events.iter().find(|event| label_of(event) == label).cloned().ok_or_else(|| Value::from(events.clone()))
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `None` if the connection breaks.
    fn answer(&self, mut connection: &TcpStream) -> Option<()> {
        let mut reader = BufReader::new(connection);
        let head: Vec<_> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok())?;
        let message = serde_json::from_reader(reader.take(length)).ok()?;
        let mut state = self.state();
        if state.status == 200 {
            state.accepted.push(message);
        }
        write!(connection, "HTTP/1.1 {} \r\n{}Location: /\r\nContent-Length: 0\r\n\r\n", state.status, state.headers)
            .ok()
    }
}

pub fn label_of(event: &Value) -> String {
    let parts = ["status", "kind", "name", "node"].into_iter().filter_map(|member| event[member].as_str());
    parts.collect::<Vec<_>>().join(" ")
}
