//! Makes downloaded toolchains trust the system's CAs instead of those in their packages, which are never updated.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use base64::prelude::{BASE64_STANDARD, Engine};
use protocol::toolchain::TOOLCHAINS_DIR;

use super::store::HOST_DIR;

const JAVA_STORE: &str = "cacerts";

const INTEGER: u8 = 0x02;
const OCTET_STRING: u8 = 0x04;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const EXPLICIT: u8 = 0xa0;

// Object identifiers, with their tag and length.
const DATA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
const CERT_BAG: &[u8] = b"\x06\x0b\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x03";
const X509_CERTIFICATE: &[u8] = b"\x06\x0a\x2a\x86\x48\x86\xf7\x0d\x01\x09\x16\x01";
const JAVA_TRUSTED_USAGE: &[u8] = b"\x06\x0c\x60\x86\x48\x01\x86\xf9\x66\xad\xca\x7b\x01\x01";
const ANY_USAGE: &[u8] = b"\x06\x04\x55\x1d\x25\x00";

/// The files of an installation that become links, with their targets.
pub(super) fn links() -> Vec<(PathBuf, PathBuf)> {
    let Some(bundle) = whisp_jobs::system_ca_bundle() else { return Vec::new() };
    let java_store = Path::new(TOOLCHAINS_DIR).join(HOST_DIR).join(JAVA_STORE);
    let java =
        ["lib/jvm/lib", "lib", "jre/lib"].map(|lib| (Path::new(lib).join("security/cacerts"), java_store.clone()));
    java.into_iter().chain([("ssl/cacert.pem".into(), bundle.into())]).collect()
}

/// Converts the system's CAs for Java, because a host without Java has them only as PEM.
pub(super) fn write_java_store(mounted: &Path) -> io::Result<()> {
    let Some(bundle) = whisp_jobs::system_ca_bundle() else { return Ok(()) };
    let path = mounted.join(HOST_DIR).join(JAVA_STORE);
    let new = path.with_extension("new");
    fs::write(&new, pkcs12(&String::from_utf8_lossy(&fs::read(bundle)?)))?;
    fs::set_permissions(&new, Permissions::from_mode(0o644))?;
    fs::rename(new, path)
}

/// A PKCS #12 file without a password, which is the form of the JDK's own `cacerts`.
fn pkcs12(pem: &str) -> Vec<u8> {
    let typed = |oid: &[u8], value: &[u8]| der(SEQUENCE, &[oid, &der(EXPLICIT, &[&der(OCTET_STRING, &[value])])]);
    let attributes = der(SET, &[&der(SEQUENCE, &[JAVA_TRUSTED_USAGE, &der(SET, &[ANY_USAGE])])]);
    let mut bags = Vec::new();
    for block in pem.split("-----BEGIN CERTIFICATE-----").skip(1) {
        let (encoded, _) = block.split_once('-').unwrap_or((block, ""));
        if let Ok(certificate) = BASE64_STANDARD.decode(encoded.split_whitespace().collect::<String>()) {
            let value = der(EXPLICIT, &[&typed(X509_CERTIFICATE, &certificate)]);
            bags.extend(der(SEQUENCE, &[CERT_BAG, &value, &attributes]));
        }
    }
    let contents = typed(DATA, &der(SEQUENCE, &[&bags]));
    der(SEQUENCE, &[&der(INTEGER, &[&[3]]), &typed(DATA, &der(SEQUENCE, &[&contents]))])
}

fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    if content.len() < 0x80 {
        return [vec![tag, content.len() as u8], content].concat();
    }
    let length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    [vec![tag, 0x80 | length.len() as u8], length, content].concat()
}
