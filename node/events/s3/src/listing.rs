//! The response to `ListObjectsV2`.

use jiff::{Timestamp, fmt::rfc2822::DateTimeParser};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Debug, Default)]
pub struct Page {
    pub objects: Vec<Object>,
    pub prefixes: Vec<String>,
    /// `None` on the last page.
    pub cursor: Option<String>,
    /// The server's time.
    pub date: Option<Timestamp>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    pub key: String,
    /// The key is not UTF-8, and `key` is still percent-encoded.
    pub is_encoded: bool,
    pub size: u64,
    pub etag: String,
    pub modified: Timestamp,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Document {
    /// Required, so that another document is not taken for an empty bucket, all of whose objects would be deleted.
    is_truncated: bool,
    next_continuation_token: Option<String>,
    encoding_type: Option<String>,
    #[serde(default)]
    contents: Vec<Contents>,
    #[serde(default)]
    common_prefixes: Vec<CommonPrefix>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Contents {
    key: String,
    size: u64,
    #[serde(default, rename = "ETag")]
    etag: String,
    last_modified: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CommonPrefix {
    prefix: String,
}

impl Page {
    /// `date` is the response's header, and `requested` the request's cursor.
    pub fn parse(body: &[u8], date: Option<&str>, requested: Option<&str>) -> Result<Self, String> {
        let invalid = |cause: &dyn std::fmt::Display| format!("the response is not an S3 listing: {cause}");
        let text = std::str::from_utf8(body).map_err(|error| invalid(&error))?;
        let document: Document = quick_xml::de::from_str(text).map_err(|error| invalid(&error))?;
        let cursor = document.next_continuation_token.filter(|token| document.is_truncated && !token.is_empty());
        if document.is_truncated && (cursor.is_none() || cursor.as_deref() == requested) {
            return Err(invalid(&"it is truncated, but has no new continuation token"));
        }
        // Some servers ignore the request to encode keys.
        let is_encoded = document.encoding_type.as_deref() == Some("url");
        let decode = |key: &str| match is_encoded {
            true => percent_decode_str(&key.replace('+', " ")).decode_utf8().ok().map(String::from),
            false => Some(key.to_owned()),
        };
        let object = |Contents { key, size, etag, last_modified }| -> Result<Object, String> {
            let modified = last_modified.parse::<Timestamp>().map_err(|error| invalid(&error))?;
            let (decoded, etag) = (decode(&key), etag.trim_matches('"').to_owned());
            Ok(Object { is_encoded: decoded.is_none(), key: decoded.unwrap_or(key), size, etag, modified })
        };
        let prefix = |CommonPrefix { prefix }| decode(&prefix).unwrap_or(prefix);
        Ok(Self {
            objects: document.contents.into_iter().map(object).collect::<Result<_, _>>()?,
            prefixes: document.common_prefixes.into_iter().map(prefix).collect(),
            cursor,
            date: date.and_then(|date| DateTimeParser::new().parse_timestamp(date).ok()),
        })
    }
}

impl Object {
    /// As events and the action `list` show it.
    pub fn to_json(&self) -> Value {
        let name = if self.is_encoded { "encodedKey" } else { "key" };
        json!({ name: self.key, "size": self.size, "etag": self.etag, "lastModified": self.modified.to_string() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(keys: &[&str], rest: &str) -> Result<Page, String> {
        let members = "<Size>1</Size><ETag>&quot;e&quot;</ETag><LastModified>2026-01-02T03:04:05.000Z</LastModified>";
        let contents = keys.iter().map(|key| format!("<Contents><Key>{key}</Key>{members}</Contents>"));
        let body = format!("<ListBucketResult>{}{rest}</ListBucketResult>", contents.collect::<Vec<_>>().concat());
        Page::parse(body.as_bytes(), Some("Fri, 02 Jan 2026 03:04:06 GMT"), Some("same"))
    }

    #[test]
    fn keys_are_exact_with_and_without_encoding() {
        let keys = |page: &Page| page.objects.iter().map(|object| object.key.clone()).collect::<Vec<_>>();
        let plain = parse(&[" a+%41 ", "/a//b/", "&lt;&amp;"], "<IsTruncated>false</IsTruncated>").unwrap();
        assert_eq!(keys(&plain), [" a+%41 ", "/a//b/", "<&"]);
        assert_eq!(plain.date.unwrap().to_string(), "2026-01-02T03:04:06Z");

        let rest = "<IsTruncated>false</IsTruncated><EncodingType>url</EncodingType>";
        let encoded = parse(&["+a%2B%2541%20", "../%C3%A9%01", "%FF"], rest).unwrap();
        assert_eq!(keys(&encoded)[..2], [" a+%41 ", "../é\u{1}"]);
        let expected = json!({"encodedKey": "%FF", "size": 1, "etag": "e", "lastModified": "2026-01-02T03:04:05Z"});
        assert_eq!(encoded.objects[2].to_json(), expected);
    }

    #[test]
    fn an_incomplete_listing_is_never_taken_for_a_complete_one() {
        let truncated =
            |token| format!("<IsTruncated>true</IsTruncated><NextContinuationToken>{token}</NextContinuationToken>");
        assert_eq!(parse(&[], &truncated(" next ")).unwrap().cursor.as_deref(), Some(" next "));
        for rest in ["", "<IsTruncated>true</IsTruncated>", &truncated(""), &truncated("same")] {
            assert!(parse(&["a"], rest).is_err(), "{rest}");
        }
        for body in ["", "<html><body>Sign in</body></html>", "<ListBucketResult><IsTruncated>false</IsTruncated>"] {
            assert!(Page::parse(body.as_bytes(), None, None).is_err(), "{body}");
        }
    }
}
