//! W3C trace context, and how it travels with work.
//!
//! An [envelope](crate::envelope) has a field for it. `AcceptedWork`, which peer calls and older stored work consist of,
//! has none and is frozen. There it follows the transaction ID after a line feed, which no ID contains, and
//! [`transaction_id`] removes it wherever an ID is shown. Nodes of feature level 1 do not, so nothing is appended below
//! level 2.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ActivationId;

const SEPARATOR: char = '\n';
/// The length of a `traceparent` of version 0.
const LENGTH: usize = 55;

/// A position in a trace. Displays as a `traceparent`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceContext {
    pub trace: u128,
    /// The parent of new spans. 0 at the root of a trace, which is never shown outside the cluster.
    pub span: u64,
    pub sampled: bool,
}

impl TraceContext {
    /// Parses a `traceparent` header. Source: W3C Trace Context, section 3.2.
    pub fn from_header(value: &str) -> Option<Self> {
        Self::parse(value.trim()).filter(|context| context.span != 0)
    }

    /// The context that [`Self::appended_to`] put into `carrier`.
    pub fn carried_by(carrier: &str) -> Option<Self> {
        Self::parse(carrier.split_once(SEPARATOR)?.1)
    }

    /// The transaction ID in `carrier`, with this context in place of any other.
    pub fn appended_to(self, carrier: &str) -> String {
        format!("{}{SEPARATOR}{self}", transaction_id(carrier))
    }

    /// The context inside the span of `activation`. Deriving the span's ID from the activation's lets any node name
    /// it, even while the activation runs elsewhere.
    pub fn inside(self, activation: ActivationId) -> Self {
        // The low half of a UUID is random, and its variant bits make it nonzero.
        Self { span: u128::from_be_bytes(*activation.as_bytes()) as u64, ..self }
    }

    fn parse(text: &str) -> Option<Self> {
        let (known, extension) = text.split_at_checked(LENGTH)?;
        let mut fields = known.split('-');
        let mut next = |digits: usize| {
            let is_hex = |field: &&str| field.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
            u128::from_str_radix(fields.next().filter(|field| field.len() == digits).filter(is_hex)?, 16).ok()
        };
        let (version, trace, span, flags) = (next(2)?, next(32)?, next(16)?, next(2)?);
        // Later versions may add fields.
        let is_complete = extension.is_empty() || (version > 0 && extension.starts_with('-'));
        (is_complete && version != 0xff && trace != 0).then_some(Self {
            trace,
            span: span as u64,
            sampled: flags & 1 == 1,
        })
    }
}

impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-{:02x}", self.trace, self.span, u8::from(self.sampled))
    }
}

/// The transaction ID in `carrier`, without a trace context.
pub fn transaction_id(carrier: &str) -> &str {
    carrier.split_once(SEPARATOR).map_or(carrier, |(id, _)| id)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    #[test]
    fn a_header_round_trips() {
        let context = TraceContext::from_header(HEADER).unwrap();
        assert_eq!((context.span, context.sampled), (0xb7ad_6b71_6920_3331, true));
        assert_eq!(context.to_string(), HEADER);
        assert!(!TraceContext::from_header(&HEADER.replace("-01", "-02")).unwrap().sampled);
        assert_eq!(TraceContext::from_header(&format!("cc{}-later", &HEADER[2..])), Some(context));
    }

    #[test]
    fn invalid_headers_are_ignored() {
        for header in [
            String::new(),
            HEADER[..54].to_owned(),
            format!("{}é", &HEADER[..54]),
            format!("{HEADER}-more"),
            format!("ff{}", &HEADER[2..]),
            HEADER.to_uppercase(),
            HEADER.replace("b7ad6b7169203331", &"0".repeat(16)),
            HEADER.replace("0af7651916cd43dd8448eb211c80319c", &"0".repeat(32)),
            HEADER.replace("-01", "-+1"),
        ] {
            assert_eq!(TraceContext::from_header(&header), None, "{header}");
        }
    }

    #[test]
    fn the_carried_form_is_frozen_and_leaves_the_id_intact() {
        let context = TraceContext::from_header(HEADER).unwrap();
        let carrier = context.appended_to("id");
        assert_eq!(carrier, format!("id\n{HEADER}"));
        assert_eq!((transaction_id(&carrier), TraceContext::carried_by(&carrier)), ("id", Some(context)));
        assert_eq!((transaction_id(HEADER), TraceContext::carried_by(HEADER)), (HEADER, None));
        let root = TraceContext { span: 0, ..context };
        assert_eq!(TraceContext::carried_by(&root.appended_to(&carrier)), Some(root));
        let activation = "0123456789abcdef8899aabbccddeeff".parse().unwrap();
        assert_eq!(context.inside(activation).span, 0x8899_aabb_ccdd_eeff);
    }
}
