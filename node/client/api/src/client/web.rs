//! Calls of web actions, whose responses are read as they arrive.

use std::{io::Read, time::Duration};

use reqwest::{
    Method, blocking,
    header::{CONTENT_TYPE, HeaderMap},
};

use super::{ApiHost, Client, NoResponse, Repeat, transport};
use crate::{Error, Route, output};

/// The host ends a stream at its action's timeout. This only covers a host that has vanished.
const TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

/// A request to a web action.
pub(crate) struct WebRequest {
    pub route: Route,
    pub headers: HeaderMap,
    /// Makes the request a POST instead of a GET.
    pub json: Option<Vec<u8>>,
    /// The action can read the key, like any header.
    pub sends_key: bool,
}

/// A response of any status, before its body.
pub(crate) struct WebResponse(blocking::Response);

impl Client {
    /// # Errors
    /// [`Error::Unreachable`].
    pub(crate) fn call_web(&self, web: WebRequest) -> Result<WebResponse, Error> {
        // Even a GET runs the action.
        self.hosts.send(Repeat::Never, |host| {
            let response = self.start_web(host, &web)?;
            Ok((response.status(), WebResponse(response)))
        })
    }

    fn start_web(&self, host: &ApiHost, web: &WebRequest) -> Result<blocking::Response, NoResponse> {
        let method = if web.json.is_some() { Method::POST } else { Method::GET };
        let url = format!("{}{}", host.base(), self.path(&web.route));
        let mut request = host.http.request(method.clone(), &url).timeout(TIMEOUT);
        if web.sends_key {
            let (user, password) = self.key().split_once(':').unwrap_or((self.key(), ""));
            request = request.basic_auth(user, Some(password));
        }
        if let Some(json) = web.json.clone() {
            request = request.header(CONTENT_TYPE, "application/json").body(json);
        }
        let sent = request.headers(web.headers.clone()).send();
        let response = sent.map_err(|error| NoResponse::of_request(&host.url, error))?;
        if self.options.verbose {
            output::stderr_line(&format!("{method} {url}: {}", response.status().as_u16()));
        }
        Ok(response)
    }
}

impl WebResponse {
    pub fn status(&self) -> u16 {
        self.0.status().as_u16()
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.0.headers().get(name)?.to_str().ok()
    }

    /// Waits for more of the body. Returns 0 at its end.
    ///
    /// # Errors
    /// The response broke off, with the cause.
    pub fn read(&mut self, buffer: &mut [u8]) -> Result<usize, String> {
        self.0.read(buffer).map_err(|error| transport::root_cause(&error))
    }
}
