//! Turns a request body into the payload of a fire.

use protocol::{
    RawJson,
    json::{Members, ObjectError, ObjectWriter},
};
use serde_json::json;

use super::{
    Rejection,
    form::{self, Fields},
};
use crate::source::MAX_PAYLOAD;

const RESERVED_PREFIX: &str = "__ow_";

/// The members of a payload. Values stay JSON text, so that numbers keep their precision.
pub(super) struct Payload {
    members: Vec<(String, RawJson)>,
    is_form: bool,
    raw_body: Option<RawJson>,
}

impl Payload {
    /// With `keeps_body`, the body is also a member, and may be of any type.
    pub(super) fn decode(content_type: Option<&str>, body: &[u8], keeps_body: bool) -> Result<Self, Rejection> {
        let content_type = content_type.unwrap_or_default();
        let media_type = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
        let (members, is_form) = match media_type.as_str() {
            "application/x-www-form-urlencoded" => (form_members(form::urlencoded(body)?)?, true),
            "multipart/form-data" => (form_members(form::multipart(content_type, body)?)?, true),
            _ if body.is_empty() => (Vec::new(), false),
            json if json == "application/json" || json.ends_with("+json") => {
                let text = form::utf8(body)?;
                (json_members(text.strip_prefix('\u{feff}').unwrap_or(text))?, false)
            }
            text if text.starts_with("text/") => (as_body(RawJson::string(form::utf8(body)?)), false),
            _ if keeps_body => (Vec::new(), false),
            _ => {
                return Err(Rejection::Unsupported(
                    "The Content-Type must be application/json, application/x-www-form-urlencoded, \
                     multipart/form-data or text/*."
                        .into(),
                ));
            }
        };
        let raw_body = keeps_body.then(|| form::utf8(body).map(RawJson::string)).transpose()?;
        Ok(Self { members, is_form, raw_body })
    }

    pub(super) fn is_form(&self) -> bool {
        self.is_form
    }

    /// GitHub's form deliveries and Slack's interactions are JSON in a form's only field, `payload`.
    pub(super) fn unwrap_json_field(&mut self) -> Result<(), Rejection> {
        if self.is_form
            && self.members.len() == 1
            && let Some(json) = self.text("payload")
        {
            self.members = json_members(&json)?;
        }
        Ok(())
    }

    /// The member `name`, if it is a string.
    pub(super) fn text(&self, name: &str) -> Option<String> {
        self.get(name)?.read().ok()
    }

    /// The member `name`, if it is a number or a string that is not empty.
    pub(super) fn id(&self, name: &str) -> Option<String> {
        match self.get(name)?.as_str() {
            number if number.starts_with(|c: char| c == '-' || c.is_ascii_digit()) => Some(number.to_owned()),
            _ => self.text(name).filter(|text| !text.is_empty()),
        }
    }

    fn get(&self, name: &str) -> Option<&RawJson> {
        self.members.iter().rev().find(|(key, _)| key == name).map(|(_, value)| value)
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.members.retain(|(key, _)| key != name);
    }

    /// Adds the query as text. No signature covers it, so its fields must not pass for those of the body.
    pub(super) fn add_query(&mut self, query: &str) {
        self.members.extend((!query.is_empty()).then(|| ("__ow_query".to_owned(), RawJson::string(query))));
    }

    /// The JSON object, with `headers` as `__ow_headers`.
    pub(super) fn finish<'a>(
        self,
        headers: impl Iterator<Item = (&'a String, &'a String)>,
    ) -> Result<RawJson, Rejection> {
        let mut passed = ObjectWriter::new(String::new());
        headers.for_each(|(name, value)| passed.string(name, value));
        let passed = passed.into_json();
        let members = self.members.iter().map(|(name, value)| (name.as_str(), value));
        let raw_body = self.raw_body.iter().map(|body| ("__ow_raw_body", body));
        let payload = RawJson::object(members.chain(raw_body).chain([("__ow_headers", &passed)]));
        match payload.as_str().len() {
            ..=MAX_PAYLOAD => Ok(payload),
            size => {
                Err(Rejection::TooLarge(format!("The event has {size} bytes as JSON; the limit is {MAX_PAYLOAD}.")))
            }
        }
    }
}

fn json_members(text: &str) -> Result<Vec<(String, RawJson)>, Rejection> {
    match Members::parse(text) {
        Ok(members) => members.iter().map(|(name, value)| member(name.to_owned(), value.into())).collect(),
        Err(ObjectError::NotAnObject) => Ok(as_body(RawJson::checked(text.trim()))),
        Err(error) => Err(Rejection::Malformed(format!("The body is not valid JSON: {error}"))),
    }
}

/// A repeated name, as from a group of checkboxes, becomes an array.
fn form_members(fields: Fields) -> Result<Vec<(String, RawJson)>, Rejection> {
    let value = |values: &[String]| match values {
        [only] => RawJson::string(only),
        several => json!(several).into(),
    };
    fields.into_iter().map(|(name, values)| member(name, value(&values))).collect()
}

/// Content without members is passed the way web actions get it.
fn as_body(value: RawJson) -> Vec<(String, RawJson)> {
    vec![("__ow_body".to_owned(), value)]
}

fn member(name: String, value: RawJson) -> Result<(String, RawJson), Rejection> {
    if name.get(..RESERVED_PREFIX.len()).is_some_and(|prefix| prefix.eq_ignore_ascii_case(RESERVED_PREFIX)) {
        return Err(Rejection::Malformed(format!("Names that start with {RESERVED_PREFIX} are reserved.")));
    }
    Ok((name, value))
}
