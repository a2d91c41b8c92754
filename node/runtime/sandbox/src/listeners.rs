//! Lists the listening TCP sockets of a network namespace, from outside it.

use std::{
    fs::File,
    io::{BufRead, BufReader},
    net::{IpAddr, SocketAddr},
};

/// Per address family.
const MAX_LISTENERS: usize = 64;
const LISTEN_STATE: &str = "0A";

/// The listeners in the namespace of the process `pid`, or none if `/proc` hides it. Blocking.
pub fn listeners_of(pid: i32) -> Vec<SocketAddr> {
    let mut listeners = Vec::new();
    for table in ["tcp", "tcp6"] {
        let Ok(file) = File::open(format!("/proc/{pid}/net/{table}")) else { continue };
        let rows = BufReader::new(file).lines().map_while(Result::ok).skip(1);
        // The kernel lists listeners before connections.
        listeners.extend(rows.map_while(|row| parse_listener(&row)).take(MAX_LISTENERS));
    }
    listeners
}

fn parse_listener(row: &str) -> Option<SocketAddr> {
    let fields: Vec<&str> = row.split_whitespace().collect();
    let [_, local, _, LISTEN_STATE, ..] = fields[..] else { return None };
    let (address, port) = local.split_once(':')?;
    // The address consists of 32-bit words in the host's byte order.
    let mut bytes = Vec::new();
    for start in (0..address.len()).step_by(8) {
        let word = u32::from_str_radix(address.get(start..start + 8)?, 16).ok()?;
        bytes.extend(word.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(octets) => IpAddr::from(octets),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    Some(SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

#[cfg(all(test, target_endian = "little"))]
mod tests {
    use super::*;

    #[test]
    fn rows_of_both_families_are_parsed() {
        for (row, expected) in [
            ("0: 0100007F:1F90 00000000:0000 0A 0", Some("127.0.0.1:8080")),
            ("1: 00000000000000000000000001000000:0050 0:0000 0A 0", Some("[::1]:80")),
            ("2: 0000000000000000FFFF00000100007F:0BB8 0:0000 0A 0", Some("127.0.0.1:3000")),
            ("3: 0100007F:1F90 0100007F:9C40 01 0", None),
        ] {
            assert_eq!(parse_listener(row).map(|address| address.to_string()).as_deref(), expected);
        }
    }
}
