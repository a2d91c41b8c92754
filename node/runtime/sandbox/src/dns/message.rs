//! The few fields of a DNS message that the relay reads or writes.
//!
//! Source: RFC 1035, section 4.1.

use std::net::IpAddr;

const HEADER: usize = 12;
/// The type A and the class IN.
const ADDRESS_RECORD: [u8; 4] = [0, 1, 0, 1];

// Bits in the third and fourth byte of the header.
const IS_RESPONSE: u8 = 0x80;
const OPCODE: u8 = 0x78;
const RECURSION_DESIRED: u8 = 0x01;
const RECURSION_AVAILABLE: u8 = 0x80;
const RESPONSE_CODE: u8 = 0x0f;

pub(super) const SERVER_FAILURE: u8 = 2;
pub(super) const REFUSED: u8 = 5;

/// The query types IXFR and AXFR.
const ZONE_TRANSFERS: [u16; 2] = [251, 252];

/// Whether `message` is an ordinary query. Updates and zone transfers are not, and must not be relayed: servers often
/// allow them to clients on the same host.
pub(super) fn is_lookup(message: &[u8]) -> bool {
    question(message).is_some_and(|(_, kind)| message[2] & OPCODE == 0 && !ZONE_TRANSFERS.contains(&kind))
}

/// The encoded question of a message that has exactly one, and its type.
fn question(message: &[u8]) -> Option<(&[u8], u16)> {
    if message.get(4..6)? != [0, 1] || message[2] & IS_RESPONSE != 0 {
        return None;
    }
    let mut end = HEADER;
    loop {
        match *message.get(end)? {
            0 => break,
            length @ 1..64 => end += 1 + usize::from(length),
            _ => return None,
        }
    }
    let question = message.get(HEADER..end + 5)?;
    Some((question, u16::from_be_bytes([message[end + 1], message[end + 2]])))
}

/// The response code of `response`, or `None` if it does not answer `query`.
pub(super) fn response_code(query: &[u8], response: &[u8]) -> Option<u8> {
    let header = response.first_chunk::<HEADER>()?;
    (query.starts_with(&header[..2]) && header[2] & IS_RESPONSE != 0).then_some(header[3] & RESPONSE_CODE)
}

/// A query for the IPv4 addresses of `name`.
pub(super) fn address_query(id: [u8; 2], name: &str) -> Vec<u8> {
    let mut query = vec![id[0], id[1], RECURSION_DESIRED, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.').filter(|label| !label.is_empty()).chain([""]) {
        query.push(label.len() as u8);
        query.extend(label.bytes());
    }
    query.extend(ADDRESS_RECORD);
    query
}

/// The addresses in the response to an [`address_query`], or `None` if it is malformed.
pub(super) fn addresses(response: &[u8]) -> Option<Vec<IpAddr>> {
    let (header, question) = response.split_first_chunk::<HEADER>()?;
    let mut records = after_name(question)?.get(ADDRESS_RECORD.len()..)?;
    let mut found = Vec::new();
    for _ in 0..u16::from_be_bytes([header[6], header[7]]) {
        // The type, class, time to live and length.
        let (fields, rest) = after_name(records)?.split_first_chunk::<10>()?;
        let (data, rest) = rest.split_at_checked(u16::from_be_bytes([fields[8], fields[9]]).into())?;
        if fields.starts_with(&ADDRESS_RECORD) {
            found.push(IpAddr::from(<[u8; 4]>::try_from(data).ok()?));
        }
        records = rest;
    }
    Some(found)
}

/// Skips a name, which ends with an empty label or a pointer.
fn after_name(mut bytes: &[u8]) -> Option<&[u8]> {
    loop {
        match *bytes.first()? {
            0 => return bytes.get(1..),
            length @ 1..64 => bytes = bytes.get(1 + usize::from(length)..)?,
            _ => return bytes.get(2..),
        }
    }
}

/// A response without records, or `None` if `query` is too short to be answered.
pub(super) fn error_response(query: &[u8], code: u8) -> Option<Vec<u8>> {
    let header = query.first_chunk::<HEADER>()?;
    let question = question(query).map(|(question, _)| question);
    let flags = [IS_RESPONSE | (header[2] & (OPCODE | RECURSION_DESIRED)), RECURSION_AVAILABLE | code];
    let counts = [0, u8::from(question.is_some()), 0, 0, 0, 0, 0, 0];
    Some([&header[..2], &flags, &counts, question.unwrap_or_default()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_found_behind_an_alias() {
        let mut response = address_query([1, 2], "a.test");
        assert!(is_lookup(&response));
        response[7] = 2;
        response.extend(b"\xc0\x0c\0\x05\0\x01\0\0\0\0\0\x04\x01b\xc0\x0e");
        response.extend(b"\x01b\xc0\x0e\0\x01\0\x01\0\0\0\0\0\x04\x7f\0\0\x02");
        assert_eq!(addresses(&response), Some(vec![IpAddr::from([127, 0, 0, 2])]));
        assert!((0..response.len()).all(|length| addresses(&response[..length]).is_none()));
    }

    const QUERY: &[u8] = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\0\x01a\x03org\0\0\x01\0\x01";

    fn changed(index: usize, value: u8) -> Vec<u8> {
        let mut message = QUERY.to_vec();
        message[index] = value;
        message
    }

    #[test]
    fn only_complete_ordinary_queries_are_lookups() {
        assert!(is_lookup(QUERY));
        assert!((0..QUERY.len()).all(|length| !is_lookup(&QUERY[..length])));
        let others = [
            ("a response", 2, 0x81),
            ("an update", 2, 0x28),
            ("two questions", 5, 2),
            ("a compressed name", 12, 0xc0),
            ("a name beyond the end", 12, 63),
            ("IXFR", 20, 251),
            ("AXFR", 20, 252),
        ];
        for (what, index, value) in others {
            assert!(!is_lookup(&changed(index, value)), "{what}");
        }
    }

    #[test]
    fn an_error_response_repeats_the_id_and_the_question() {
        let response = error_response(QUERY, SERVER_FAILURE).unwrap();
        assert_eq!(response, b"\x12\x34\x81\x82\0\x01\0\0\0\0\0\0\x01a\x03org\0\0\x01\0\x01");
        assert_eq!(response_code(QUERY, &response), Some(SERVER_FAILURE));
        assert_eq!(response_code(&changed(1, 0), &response), None);
        assert_eq!(response_code(QUERY, QUERY), None);
        assert_eq!(error_response(&changed(5, 2), REFUSED).unwrap(), b"\x12\x34\x81\x85\0\0\0\0\0\0\0\0");
        assert_eq!(error_response(&QUERY[..11], REFUSED), None);
    }
}
