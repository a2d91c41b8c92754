//! W3C trace context. Work carries it in its [lineage](crate::call::Lineage).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ActivationId;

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

    /// The context inside the span of `activation`. Deriving the span's ID from the activation's lets any node name
    /// it, even while the activation runs elsewhere.
    pub fn inside(self, activation: ActivationId) -> Self {
        // The low half of a UUID is random, and its variant bits make it nonzero.
        Self { span: u128::from_be_bytes(*activation.as_bytes()) as u64, ..self }
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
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
    fn the_span_of_an_activation_has_the_low_half_of_its_id() {
        let context = TraceContext::from_header(HEADER).unwrap();
        let activation = "0123456789abcdef8899aabbccddeeff".parse().unwrap();
        assert_eq!(context.inside(activation).span, 0x8899_aabb_ccdd_eeff);
    }
}
