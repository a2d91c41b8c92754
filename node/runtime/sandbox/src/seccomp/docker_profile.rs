//! The filter of an image's sandbox, with its emulation of users, as a profile for a Docker engine.
//!
//! Source: opencontainers/runtime-spec `config-linux.md`.

use libc::c_long;
use serde_json::{Value, json};
use syscalls::Sysno;

use super::{CEILING, DENIED, EMULATED, EMULATED_UNLESS_ROOT, FAMILIES, NEW_NAMESPACES};

const ERRNO: &str = "SCMP_ACT_ERRNO";
const EQUAL: &str = "SCMP_CMP_EQ";

/// The value of `--security-opt seccomp=`. It needs `no-new-privileges`: without that, the runtime installs the filter
/// before its own switch of users, and the container stays root.
pub fn docker_seccomp_profile() -> String {
    let rules = (0..=CEILING).filter_map(|number| {
        let name = Sysno::new(number as usize)?.name();
        // The crate uses the kernel's generic name for this call, which libseccomp does not know.
        Some(rules_of(number, if name == "fstatat" { "newfstatat" } else { name }))
    });
    json!({ "defaultAction": ERRNO, "syscalls": Vec::from_iter(rules.flatten()) }).to_string()
}

/// A call that matches none of its rules fails with `EPERM`.
fn rules_of(number: c_long, name: &str) -> Vec<Value> {
    let allow = |args: &[Value]| json!({ "names": [name], "action": "SCMP_ACT_ALLOW", "args": args });
    let skip =
        |errno: i32, args: &[Value]| json!({ "names": [name], "action": ERRNO, "errnoRet": errno, "args": args });
    if let Some((_, arguments)) = EMULATED_UNLESS_ROOT.iter().find(|(other, _)| *other == number) {
        let not_root = Vec::from_iter((0..*arguments).map(|index| argument(index, "SCMP_CMP_NE", 0)));
        return vec![skip(0, &not_root)];
    }
    match number {
        _ if DENIED.contains(&number) => Vec::new(),
        _ if EMULATED.contains(&number) => vec![skip(0, &[])],
        libc::SYS_clone3 => vec![skip(libc::ENOSYS, &[])],
        // The masked flags are compared with zero.
        libc::SYS_clone => vec![allow(&[argument(0, "SCMP_CMP_MASKED_EQ", NEW_NAMESPACES)])],
        libc::SYS_personality => [0, u32::MAX].map(|persona| allow(&[argument(0, EQUAL, persona)])).into(),
        libc::SYS_socket | libc::SYS_socketpair => {
            let family = |family: i32| argument(0, EQUAL, family as u32);
            let netlink = |protocol: i32| [family(libc::AF_NETLINK), argument(2, EQUAL, protocol as u32)];
            let routing = allow(&netlink(libc::NETLINK_ROUTE));
            // `usermod` and PAM abort unless this error says that the kernel has no auditing.
            let audit = skip(libc::EAFNOSUPPORT, &netlink(libc::NETLINK_AUDIT));
            FAMILIES.iter().map(|allowed| allow(&[family(*allowed)])).chain([routing, audit]).collect()
        }
        _ => vec![allow(&[])],
    }
}

fn argument(index: u32, comparison: &str, value: u32) -> Value {
    json!({ "index": index, "op": comparison, "value": value })
}
