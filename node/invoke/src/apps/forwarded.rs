//! The headers that tell an app where a request came from. Visitors' requests and probes both get them here.

use std::net::IpAddr;

#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct ForwardedHeaders<'a> {
    /// The host and port that the client addressed.
    pub authority: &'a str,
    pub scheme: &'a str,
    pub client: IpAddr,
    pub request_id: &'a str,
}

impl ForwardedHeaders<'_> {
    /// Calls `put` with the name and the value of each header.
    pub fn for_each(&self, mut put: impl FnMut(&str, &str)) {
        let client = self.client.to_string();
        let (before, after) = if self.client.is_ipv6() { ("for=\"[", "]\"") } else { ("for=", "") };
        put("host", self.authority);
        put("forwarded", &[before, &client, after, ";host=\"", self.authority, "\";proto=", self.scheme].concat());
        put("x-forwarded-for", &client);
        put("x-forwarded-host", self.authority);
        put("x-forwarded-proto", self.scheme);
        put("x-request-id", self.request_id);
    }
}
