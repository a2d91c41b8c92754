//! The requests that the route-specific generators produce.

use std::fmt;

use base64::{Engine, engine::general_purpose::STANDARD};

/// A well-formed HTTP request whose body suits its route, so that it gets past the first checks.
#[derive(Clone)]
pub struct Aimed {
    pub method: &'static str,
    pub path: String,
    pub content_type: &'static str,
    pub body: Vec<u8>,
}

impl Aimed {
    pub fn bytes(&self, key: Option<&str>) -> Vec<u8> {
        let Self { method, path, content_type, body } = self;
        let authorization = key.map(|key| format!("Authorization: Basic {}\r\n", STANDARD.encode(key)));
        let (authorization, length) = (authorization.unwrap_or_default(), body.len());
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: whisp\r\n{authorization}Content-Type: {content_type}\r\n\
             Content-Length: {length}\r\n\r\n"
        );
        [head.as_bytes(), body].concat()
    }
}

impl fmt::Debug for Aimed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = self.body[..self.body.len().min(1500)].escape_ascii();
        write!(f, "{} {} ({}): {shown}", self.method, self.path, self.content_type)
    }
}
