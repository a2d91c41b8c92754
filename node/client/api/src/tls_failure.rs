//! Recognizes the connection failures that a wrong scheme or TLS setting causes.
//!
//! reqwest wraps the errors of rustls and hyper without a stable way to reach them, so their text decides.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsFailure {
    /// No trusted CA has signed the host's certificate.
    UnknownIssuer,
    /// A certificate is refused for another reason, such as its name or its age.
    BadCertificate,
    /// The client spoke HTTPS to a port that does not.
    NotHttps,
    /// The client spoke plain HTTP to a port that does not.
    NotPlainHttp,
}

impl TlsFailure {
    /// `cause` is the text of a request's innermost error.
    pub fn of(cause: &str) -> Option<Self> {
        let signs = [
            ("UnknownIssuer", Self::UnknownIssuer),
            ("certificate", Self::BadCertificate),
            ("InvalidContentType", Self::NotHttps),
            ("invalid HTTP version", Self::NotPlainHttp),
        ];
        signs.into_iter().find(|(sign, _)| cause.contains(sign)).map(|(_, failure)| failure)
    }
}
