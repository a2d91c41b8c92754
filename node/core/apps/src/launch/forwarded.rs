//! The headers that tell an app where a request came from. Visitors' requests and probes both get them here.

use std::net::IpAddr;

#[derive(Debug, Clone, Copy)]
pub struct ForwardedHeaders<'a> {
    /// The host and port of the request that reached the node.
    pub authority: &'a str,
    /// The host and port that the client addressed, which a proxy in front of the node may have replaced.
    pub original_authority: &'a str,
    pub scheme: &'a str,
    pub client: IpAddr,
    pub request_id: &'a str,
}

impl ForwardedHeaders<'_> {
    /// Calls `put` with the name of each header and the parts of its value.
    pub fn for_each(&self, mut put: impl FnMut(&str, &[&str])) {
        let client = self.client.to_string();
        let (before, after) = if self.client.is_ipv6() { ("for=\"[", "]\"") } else { ("for=", "") };
        put("host", &[self.authority]);
        put("forwarded", &[before, &client, after, ";host=\"", self.original_authority, "\";proto=", self.scheme]);
        put("x-forwarded-for", &[&client]);
        put("x-forwarded-host", &[self.original_authority]);
        put("x-forwarded-proto", &[self.scheme]);
        put("x-request-id", &[self.request_id]);
    }
}
