//! What the clients of a load loop connect to and call.

use std::{
    cell::Cell,
    rc::Rc,
    time::{Duration, Instant},
};

use anyhow::Context;
use tokio::time::timeout;

use crate::http::{Address, Client};

/// A call that takes longer has failed.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// Keeps a failing client from taking the CPU away from the measured system.
const RECONNECT_DELAY: Duration = Duration::from_millis(10);

/// A server, and the calls to make of it.
pub trait Endpoint {
    type Connection: Connection + 'static;

    /// Connects one client.
    fn connect(&self) -> impl Future<Output = anyhow::Result<Self::Connection>>;
}

/// One client's connection to an [`Endpoint`].
pub trait Connection {
    /// Makes call number `turn` of `client`. Returns the time at which its latency ends, or why it failed.
    fn call(&mut self, client: u32, turn: u64) -> impl Future<Output = Result<Instant, String>>;
}

/// Writes what a client (by number) sends as its nth request.
pub type Requests = dyn Fn(u32, u64, &mut Vec<u8>);

/// An HTTP/1.1 endpoint.
#[derive(Clone)]
pub struct Target {
    pub address: Address,
    pub request: Rc<Requests>,
    /// The status of a successful response.
    pub expect: u16,
}

impl Target {
    /// Every call is `request`.
    #[must_use]
    pub fn fixed(address: Address, request: Vec<u8>, expect: u16) -> Target {
        Target { address, request: Rc::new(move |_, _, out| out.extend_from_slice(&request)), expect }
    }

    /// The calls are `requests` in turn. There must be at least one.
    pub(crate) fn cycling(address: Address, requests: Vec<Vec<u8>>, expect: u16) -> Target {
        let request = move |_client: u32, turn: u64, out: &mut Vec<u8>| {
            out.extend_from_slice(&requests[turn as usize % requests.len()]);
        };
        Target { address, request: Rc::new(request), expect }
    }
}

impl Endpoint for Target {
    type Connection = HttpConnection;

    async fn connect(&self) -> anyhow::Result<HttpConnection> {
        let client = Client::open(&self.address).await;
        let client = client.with_context(|| format!("cannot connect to {:?}", self.address))?;
        Ok(HttpConnection { target: self.clone(), client: Some(client), request: Vec::new() })
    }
}

/// A connection to a [`Target`], which is opened again after an I/O error.
pub struct HttpConnection {
    target: Target,
    client: Option<Client>,
    request: Vec<u8>,
}

impl Connection for HttpConnection {
    async fn call(&mut self, client: u32, turn: u64) -> Result<Instant, String> {
        self.request.clear();
        (self.target.request)(client, turn, &mut self.request);
        let mut connection = match self.client.take() {
            Some(connection) => connection,
            None => {
                tokio::time::sleep(RECONNECT_DELAY).await;
                Client::open(&self.target.address).await.map_err(|error| error.to_string())?
            }
        };
        let response = within_timeout(connection.call(&self.request)).await?;
        let outcome = if response.status == self.target.expect {
            Ok(Instant::now())
        } else {
            let text = String::from_utf8_lossy(&response.body[..response.body.len().min(300)]);
            Err(format!("{} {text}", response.status))
        };
        self.client = Some(connection);
        outcome
    }
}

/// Awaits `call` for at most [`CALL_TIMEOUT`].
pub(crate) async fn within_timeout<T, E: std::fmt::Display>(
    call: impl Future<Output = Result<T, E>>,
) -> Result<T, String> {
    let outcome = timeout(CALL_TIMEOUT, call).await.map_err(|_| format!("no response within {CALL_TIMEOUT:?}"))?;
    outcome.map_err(|error| format!("{error:#}"))
}

/// Distributes connections over the members of a cluster. A single client gets the next member in each round, so
/// that its median does not depend on which member is the leader.
pub struct RoundRobin<E> {
    members: Vec<E>,
    next: Cell<usize>,
}

impl<E> FromIterator<E> for RoundRobin<E> {
    fn from_iter<I: IntoIterator<Item = E>>(members: I) -> Self {
        RoundRobin { members: members.into_iter().collect(), next: Cell::new(0) }
    }
}

impl<E: Endpoint> Endpoint for RoundRobin<E> {
    type Connection = E::Connection;

    async fn connect(&self) -> anyhow::Result<E::Connection> {
        let member = self.members.get(self.next.get()).context("the cluster has no members")?;
        self.next.set((self.next.get() + 1) % self.members.len());
        member.connect().await
    }
}
