//! Turns a web request into the action's arguments.

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashSet},
};

use actix_web::{
    HttpRequest,
    http::header::{CONTENT_TYPE, HeaderName, HeaderValue},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};
use protocol::{
    identity::Identity,
    json::{Members, ObjectError, ObjectWriter},
};
use whisp_entities::{
    arguments::{Arguments, ArgumentsError},
    auth::{AdmittedInput, Authenticator},
};
use whisp_invoke::media_type::MediaType;
use whisp_records::web::{CONTEXT_ARGUMENTS, Rules};

use super::{
    Forwarded,
    target::{SECRET_HEADER, Target},
};
use crate::api::{
    ingress::cookies,
    request::extract::{all_values, header_members},
    transport::{
        compression::original_condition,
        headers::folded_name,
        proxies::{client_address, trusted_headers},
    },
};

const METHOD: &str = "__ow_method";
const HEADERS: &str = "__ow_headers";
const PATH: &str = "__ow_path";
const USER: &str = "__ow_user";
const QUERY: &str = "__ow_query";
const BODY: &str = "__ow_body";

const CLIENT_ADDRESS: &str = "x-forwarded-for";
/// A client could claim any address in these.
const ADDRESS_HEADERS: [&str; 3] = [CLIENT_ADDRESS, "x-real-ip", "forwarded"];

/// The bytes that are escaped in `__ow_query`. A space is replaced by `+` afterwards.
const QUERY_ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b' ')
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'!')
    .remove(b'$')
    .remove(b'\'')
    .remove(b'(')
    .remove(b')')
    .remove(b'*')
    .remove(b',')
    .remove(b'/')
    .remove(b':')
    .remove(b'?')
    .remove(b'@');

/// What an action learns about a request.
pub struct Input<'a> {
    pub request: &'a HttpRequest,
    pub method: &'a str,
    pub forwarded: Option<&'a Forwarded<'a>>,
    /// The path after the action's name.
    pub path: &'a str,
    pub query: &'a str,
    pub caller: Option<&'a Identity>,
    pub content: &'a Content,
    pub body: &'a [u8],
}

/// The type of a request body.
pub enum Content {
    /// No content type. If there is a body, it is treated as `Unknown`.
    Absent,
    Typed(MediaType),
    /// An invalid content type, treated as binary.
    Unknown,
}

impl Content {
    pub fn of(request: &HttpRequest) -> Self {
        let Some(header) = request.headers().get(CONTENT_TYPE) else { return Self::Absent };
        header.to_str().ok().and_then(MediaType::parse).map_or(Self::Unknown, Self::Typed)
    }

    pub fn is_json(&self) -> bool {
        matches!(self, Self::Typed(media) if media.is_json())
    }
}

impl Input<'_> {
    /// Merges, from lowest to highest precedence: stored parameters, the `__ow_` context, the query, the body.
    ///
    /// # Errors
    /// Malformed JSON, or a reserved name, a variable or a protected parameter in the query or body. Neither applies in raw mode.
    pub fn arguments(&self, target: &Target, keys: &Authenticator) -> Result<AdmittedInput<Arguments>, ArgumentsError> {
        let content = match self.content {
            Content::Absent if !self.body.is_empty() => &Content::Unknown,
            content => content,
        };
        let mut payload = ObjectWriter::new(String::with_capacity(512 + self.body.len()));
        self.write_context(&mut payload, content, target, keys);
        if target.is_raw {
            payload.string(QUERY, &normalized_query(self.query));
            self.write_body(&mut payload, content);
        } else {
            self.write_parameters(&mut payload, content, target)?;
        }
        // `final` restricts only the caller's parameters, not the context.
        keys.admit_text(&payload.finish()).try_map(|payload| target.action.arguments_unchecked(&payload))
    }

    fn write_context(&self, payload: &mut ObjectWriter, content: &Content, target: &Target, keys: &Authenticator) {
        let namespace = self.forwarded.map_or(&target.owner.namespace, |forwarded| forwarded.namespace);
        payload.string(METHOD, &self.method.to_ascii_lowercase());
        let mut headers = ObjectWriter::new(String::with_capacity(256));
        for (name, value) in header_members(self.request.headers()) {
            let joined = (target.rules == Rules::Strict).then(|| all_values(self.request.headers(), name)).flatten();
            let value = joined.map_or(value, Into::into);
            match content {
                _ if name == "authorization" && keys.has_key(value.as_bytes()) => {}
                // Viewers must not learn the token from a function that logs its arguments.
                _ if name == SECRET_HEADER => {}
                _ if self.forwarded.is_some_and(|forwarded| forwarded.withholds(name)) => {}
                _ if self.claims_address(name) => {}
                _ if name == "cookie" => {
                    if let Some(line) = cookies::for_code(value.as_bytes(), namespace.as_str()) {
                        headers.string(name, &String::from_utf8_lossy(&line));
                    }
                }
                Content::Typed(media) if name == "content-type" => headers.string(name, &media.of_request()),
                _ => headers.string(name, self.original_condition(name, &value).as_deref().unwrap_or(&value)),
            }
        }
        if self.forwarded.is_none() {
            headers.string(CLIENT_ADDRESS, &client_address(self.request).to_string());
        }
        for (name, value) in self.forwarded.into_iter().flat_map(Forwarded::visible_headers) {
            headers.string(name, value);
        }
        payload.raw(HEADERS, &headers.finish());
        payload.string(PATH, self.path);
        if let Some(caller) = self.caller {
            payload.string(USER, caller.namespace.as_str());
        }
    }

    /// Whether the header `name` says where the request comes from, and no trusted proxy may set it.
    fn claims_address(&self, name: &str) -> bool {
        let is_trusted = || name != CLIENT_ADDRESS && trusted_headers(self.request).iter().any(|other| other == name);
        ADDRESS_HEADERS.contains(&&*folded_name(name)) && !is_trusted()
    }

    /// The entity tags of a conditional request as the action has sent them, before the node compressed its response.
    fn original_condition(&self, name: &str, value: &str) -> Option<String> {
        let name: HeaderName = name.starts_with("if-").then(|| name.parse().ok())??;
        original_condition(self.request.headers(), &name, &HeaderValue::from_str(value).ok()?)
    }

    /// Writes the query's parameters and the body's, or the body as `__ow_body` if it has none.
    fn write_parameters(
        &self,
        payload: &mut ObjectWriter,
        content: &Content,
        target: &Target,
    ) -> Result<(), ArgumentsError> {
        let mut fields = BTreeMap::new();
        add_fields(&mut fields, self.query.as_bytes());
        let mut members = None;
        match content {
            Content::Absent => {}
            Content::Typed(media) if media.is_json() => members = self.write_json(payload)?,
            Content::Typed(media) if media.is_form() => add_fields(&mut fields, self.body),
            _ => self.write_body(payload, content),
        }

        let mut names: HashSet<&str> = members.iter().flat_map(Members::iter).map(|(name, _)| name).collect();
        for (name, value) in &fields {
            // A member of the JSON body replaces the query parameter of the same name.
            if names.insert(name.as_str()) {
                payload.string(name, value);
            }
        }
        let action = &target.action;
        let protects_parameters = action.is_final || target.protects_parameters;
        if names.iter().any(|name| action.reserves(name, protects_parameters) || CONTEXT_ARGUMENTS.contains(name)) {
            return Err(ArgumentsError::Final);
        }
        Ok(())
    }

    /// Writes and returns the members of a JSON object. Any other value is written as `__ow_body`, keeping its type.
    fn write_json(&self, payload: &mut ObjectWriter) -> Result<Option<Members<'_>>, ObjectError> {
        if self.body.is_empty() {
            return Ok(None);
        }
        let text = std::str::from_utf8(self.body).map_err(<serde_json::Error as serde::de::Error>::custom)?;
        match Members::parse(text) {
            Ok(members) => {
                payload.members_of(text);
                Ok(Some(members))
            }
            Err(ObjectError::NotAnObject) => {
                payload.raw(BODY, text.trim());
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Writes `__ow_body` as a string: text as it is, everything else in base64.
    fn write_body(&self, payload: &mut ObjectWriter, content: &Content) {
        match content {
            // OpenWhisk encodes `application/json` too, for compatibility with its early releases.
            Content::Typed(media) if media.is_text() && !media.is_plain_json() => {
                payload.string(BODY, &String::from_utf8_lossy(self.body));
            }
            _ => {
                let json = payload.value(BODY);
                json.push('"');
                STANDARD.encode_string(self.body, json);
                json.push('"');
            }
        }
    }
}

/// Adds the fields of a query or form. The last of a repeated name wins.
fn add_fields(fields: &mut BTreeMap<String, String>, encoded: &[u8]) {
    fields.extend(url::form_urlencoded::parse(encoded).into_owned());
}

/// The query with uniform escapes, as OpenWhisk's HTTP library renders it.
fn normalized_query(query: &str) -> String {
    let recoded = |encoded: &[u8]| percent_encode(&decoded(encoded), QUERY_ESCAPED).to_string().replace(' ', "+");
    let rendered = pairs(query.as_bytes()).map(|(name, value)| match value {
        Some(value) => format!("{}={}", recoded(name), recoded(value)),
        None => recoded(name),
    });
    rendered.collect::<Vec<_>>().join("&")
}

/// The undecoded names and values of a query or form. A name without `=` has no value.
fn pairs(encoded: &[u8]) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
    encoded.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty()).map(|pair| match memchr::memchr(b'=', pair) {
        Some(at) => (&pair[..at], Some(&pair[at + 1..])),
        None => (pair, None),
    })
}

/// Decodes `+` and percent escapes. Malformed escapes stay as they are.
fn decoded(encoded: &[u8]) -> Cow<'_, [u8]> {
    if !encoded.contains(&b'+') {
        return percent_decode(encoded).into();
    }
    let spaced: Vec<u8> = encoded.iter().map(|&byte| if byte == b'+' { b' ' } else { byte }).collect();
    Cow::Owned(percent_decode(&spaced).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_decoded_and_the_last_wins() {
        let mut fields = BTreeMap::new();
        add_fields(&mut fields, b"a=1&&b=x+y%2B%C3%A4&a=2=3&c&d=%zz%FF&%65=");
        let expected = [("a", "2=3"), ("b", "x y+ä"), ("c", ""), ("d", "%zz\u{fffd}"), ("e", "")];
        assert_eq!(fields, BTreeMap::from(expected.map(|(name, value)| (name.to_owned(), value.to_owned()))));
    }

    #[test]
    fn a_raw_query_keeps_its_meaning_and_order() {
        assert_eq!(normalized_query(""), "");
        assert_eq!(normalized_query("b=x%20y&a=%41%2b%26/&b&c=&d=%ff%"), "b=x+y&a=A%2B%26/&b&c=&d=%FF%25");
    }
}
