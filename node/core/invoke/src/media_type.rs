//! Media types, classified as text or binary the way OpenWhisk's HTTP library does.

use std::fmt::Write;

use mime::Mime;

/// Text types that are always UTF-8 and take no `charset`.
const UTF8_ONLY: [&str; 7] = [
    "application/json",
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/problem+json",
    "application/vnd.api+json",
    "application/x-www-form-urlencoded",
    "text/event-stream",
];

/// Subtypes of `application` that are text.
const APPLICATION_TEXT: &str = "atom+xml base64 javascript problem+xml rss+xml soap+xml vnd.google-earth.kml+xml \
    x-latex x-vrml xhtml+xml xml xml-dtd";

/// Subtypes of `application` that are binary even with a `charset`.
const APPLICATION_BINARY: &str = "cbor excel font-woff gnutar java-archive lha lzx msword octet-stream pdf postscript \
    vnd.ms-excel vnd.ms-fontobject vnd.ms-powerpoint x-7z-compressed x-bzip x-bzip2 x-gtar x-gzip x-rar-compressed \
    x-shockwave-flash x-tar x-xz zip";

/// Subtypes of `text` that are text without a `charset`, most frequent first.
const TEXT: &str = "html plain css csv xml markdown asp cache-manifest calendar mathml mcf richtext \
    tab-separated-values uri-list vnd.wap.wml vnd.wap.wmlscript x-asm x-c x-component x-h x-java-source x-pascal \
    x-script x-scriptcsh x-scriptelisp x-scriptksh x-scriptlisp x-scriptperl x-scriptperl-module x-scriptphyton \
    x-scriptrexx x-scriptscheme x-scriptsh x-scripttcl x-scripttcsh x-scriptzsh x-server-parsed-html x-setext x-sgml \
    x-speech x-uuencode x-vcalendar x-vcard";

/// A parsed `Content-Type`.
#[derive(Debug)]
pub struct MediaType {
    mime: Mime,
    encoding: Encoding,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Utf8Only,
    /// Text that takes a `charset`.
    Charset,
    /// Passed to and from actions in base64.
    Binary,
}

impl MediaType {
    /// `None` unless `header` is `type/subtype` with optional parameters.
    pub fn parse(header: &str) -> Option<Self> {
        let mime: Mime = match header.trim().parse() {
            Ok(mime) => mime,
            // HTTP allows whitespace around a semicolon, but the parser only allows spaces after it.
            Err(_) => header.split(';').map(str::trim).collect::<Vec<_>>().join(";").parse().ok()?,
        };
        let essence = mime.essence_str();
        let (kind, subtype) = essence.split_once('/').filter(|(_, subtype)| !subtype.is_empty())?;
        let is_in = |list: &str| list.split(' ').any(|listed| listed == subtype);
        let encoding = match kind {
            _ if UTF8_ONLY.contains(&essence) => Encoding::Utf8Only,
            "text" if is_in(TEXT) => Encoding::Charset,
            "application" if is_in(APPLICATION_TEXT) => Encoding::Charset,
            "application" if is_in(APPLICATION_BINARY) => Encoding::Binary,
            "image" | "audio" | "video" | "font" | "multipart" => Encoding::Binary,
            _ if mime.get_param(mime::CHARSET).is_some() => Encoding::Charset,
            _ => Encoding::Binary,
        };
        Some(Self { mime, encoding })
    }

    pub fn is_text(&self) -> bool {
        self.encoding != Encoding::Binary
    }

    /// `application/json` or any `+json` type, whether it counts as text or not.
    pub fn is_json(&self) -> bool {
        self.is_plain_json() || self.mime.essence_str().ends_with("+json")
    }

    pub fn is_plain_json(&self) -> bool {
        self.mime.essence_str() == "application/json"
    }

    pub fn is_form(&self) -> bool {
        self.mime.essence_str() == "application/x-www-form-urlencoded"
    }

    /// The header as the action sees it, with the client's charset in upper case.
    pub fn of_request(&self) -> String {
        let charset = self.mime.get_param(mime::CHARSET).map(|charset| charset.as_str().to_ascii_uppercase());
        self.render(charset.as_deref())
    }

    /// The header of a response. Text is always sent in UTF-8, whichever charset the action named.
    pub fn of_response(&self) -> String {
        self.render(Some("UTF-8"))
    }

    fn render(&self, charset: Option<&str>) -> String {
        let others = self.mime.params().filter(|(name, _)| *name != mime::CHARSET);
        let others = others.map(|(name, value)| (name.as_str(), value.as_str()));
        let charset = charset.filter(|_| self.encoding == Encoding::Charset).map(|charset| ("charset", charset));
        let mut header = self.mime.essence_str().to_owned();
        for (name, value) in others.chain(charset) {
            let is_token = value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._+".contains(&byte));
            let quote = if is_token && !value.is_empty() { "" } else { "\"" };
            // Writing to a string cannot fail.
            let _ = write!(header, "; {name}={quote}{value}{quote}");
        }
        header
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unregistered_types_are_binary_without_a_charset() {
        for text in ["application/JSON", "text/html", "text/x-vcard", "application/xml", "text/foo; charset=latin1"] {
            assert!(MediaType::parse(text).unwrap().is_text(), "{text}");
        }
        for binary in [
            "image/svg+xml",
            "image/svg+xml; charset=utf-8",
            "application/pdf; charset=utf-8",
            "application/x-yaml",
            "application/hal+json",
            "text/foo",
            "multipart/form-data; boundary=x",
        ] {
            assert!(!MediaType::parse(binary).unwrap().is_text(), "{binary}");
        }
        assert!(MediaType::parse("application/hal+json").unwrap().is_json());
        for invalid in ["", "html", "text/", "/html", "text/html; charset", "text/ht ml", "text/html\r\nx: y"] {
            assert!(MediaType::parse(invalid).is_none(), "{invalid:?}");
        }
    }

    #[test]
    fn headers_are_rendered_uniformly() {
        for (header, request, response) in [
            ("Application/JSON; charset=utf-8", "application/json", "application/json"),
            ("text/plain", "text/plain", "text/plain; charset=UTF-8"),
            ("text/csv ;\tCharset=latin1;a=B", "text/csv; a=B; charset=LATIN1", "text/csv; a=B; charset=UTF-8"),
            (r#"multipart/x;boundary="A b""#, r#"multipart/x; boundary="A b""#, r#"multipart/x; boundary="A b""#),
        ] {
            let media = MediaType::parse(header).unwrap();
            assert_eq!((media.of_request().as_str(), media.of_response().as_str()), (request, response));
        }
    }
}
