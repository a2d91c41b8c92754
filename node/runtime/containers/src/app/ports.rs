//! Decides where the requests of a server go that ignores `$PORT`. No I/O.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use whisp_images::is_private_port;

/// How long another port must be the only candidate, because a server may open `$PORT` second.
const GRACE: Duration = Duration::from_secs(2);
const HTTP_PORT: u16 = 80;
const MAX_NAMED: usize = 8;

/// What a starting server listens on.
#[derive(Default)]
pub(super) struct OpenPorts {
    listeners: BTreeSet<SocketAddr>,
    /// The only port that could be the app's, and when it became that.
    candidate: Option<(u16, Duration)>,
}

impl OpenPorts {
    /// Records `listeners`, seen at `elapsed` after the start. Returns the port that can replace `$PORT` if the app names it.
    pub fn observe(&mut self, listeners: Vec<SocketAddr>, elapsed: Duration) -> Option<u16> {
        let ports: BTreeSet<u16> = listeners.iter().filter(|it| is_public(it)).map(SocketAddr::port).collect();
        self.listeners = listeners.into_iter().collect();
        let previous = self.candidate.take();
        let port = *ports.first().filter(|_| ports.len() == 1)?;
        let since = previous.filter(|(other, _)| *other == port).map_or(elapsed, |(_, since)| since);
        self.candidate = Some((port, since));
        (port == HTTP_PORT || elapsed >= since + GRACE).then_some(port)
    }

    /// The error for a server that could not be reached on `port`.
    pub fn timeout_message(&self, port: u16, timeout: Duration) -> String {
        let seconds = timeout.as_secs();
        if let Some(address) = self.listeners.iter().find(|address| address.port() == port) {
            return format!("The app listens on {address}, which the node cannot reach. Make it listen on 0.0.0.0.");
        }
        let named: Vec<String> = self.listeners.iter().take(MAX_NAMED).map(SocketAddr::to_string).collect();
        let instead = if named.is_empty() { String::new() } else { format!(", but on {}", named.join(" and ")) };
        format!(
            "The app did not listen on port {port} within {seconds} s{instead}. Make it use $PORT, or name its port \
             with --port."
        )
    }
}

/// Whether `listener` may get visitors' requests without `--port`. One on loopback may be a backend
/// that trusts its callers.
fn is_public(listener: &SocketAddr) -> bool {
    listener.ip().is_unspecified() && !is_private_port(listener.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(listeners: &str) -> Vec<SocketAddr> {
        listeners.split_whitespace().map(|address| address.parse().unwrap()).collect()
    }

    #[test]
    fn only_a_single_public_port_is_used() {
        for (listeners, at_once, after_grace) in [
            ("0.0.0.0:4567 [::]:4567", None, Some(4567)),
            ("[::]:3000 0.0.0.0:9229 127.0.0.1:4000 0.0.0.0:41234", None, Some(3000)),
            ("0.0.0.0:80 0.0.0.0:443", Some(80), Some(80)),
            ("0.0.0.0:3000 0.0.0.0:3001", None, None),
            ("127.0.0.1:3000", None, None),
            ("0.0.0.0:9229", None, None),
        ] {
            let mut ports = OpenPorts::default();
            assert_eq!(ports.observe(parse(listeners), GRACE), at_once, "{listeners}");
            assert_eq!(ports.observe(parse(listeners), GRACE * 2), after_grace, "{listeners}");
        }
    }

    #[test]
    fn another_port_restarts_the_grace() {
        let mut ports = OpenPorts::default();
        ports.observe(parse("0.0.0.0:3000"), Duration::ZERO);
        assert_eq!(ports.observe(parse("0.0.0.0:4000"), GRACE), None);
    }

    #[test]
    fn a_timeout_names_what_is_open() {
        for (listeners, expected) in [
            ("", "on port 8080 within 60 s. Make"),
            ("[::1]:4000 127.0.0.1:3000", "but on 127.0.0.1:3000 and [::1]:4000."),
            ("127.0.0.1:8080", "Make it listen on 0.0.0.0"),
        ] {
            let mut ports = OpenPorts::default();
            ports.observe(parse(listeners), Duration::ZERO);
            let message = ports.timeout_message(8080, Duration::from_secs(60));
            assert!(message.contains(expected), "{message}");
        }
    }
}
