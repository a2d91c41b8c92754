//! Makes running code trust the host's CAs, although Node.js and many Python libraries bring their own.
//!
//! Older versions of Node.js parse `NODE_EXTRA_CA_CERTS` at every start, which then takes three times as long. Where
//! the node starts Node.js itself, it passes [`NODE_FLAG`] instead, and `v8-flags.js` sets the variable for children.

use std::{fs, path::Path, sync::LazyLock};

use whisp_sandbox::DirectCommand;

/// Reads `SSL_CERT_FILE` at the first connection. It is not for `NODE_OPTIONS`, where worker threads may reject it.
const NODE_FLAG: &str = "--use-openssl-ca";
const NODE_VARIABLE: &str = "NODE_EXTRA_CA_CERTS";
const OPENSSL_VARIABLE: &str = "SSL_CERT_FILE";

pub(super) static HOST_CAS: LazyLock<HostCas> = LazyLock::new(|| {
    let bundle = whisp_jobs::system_ca_bundle();
    HostCas { bundle: bundle.filter(|bundle| !is_stock(Path::new(bundle), Path::new("/usr"))) }
});

pub(super) struct HostCas {
    /// `None` if the host adds nothing to the public CAs.
    bundle: Option<&'static str>,
}

impl HostCas {
    /// Defaults for functions and apps.
    pub fn variables(&self) -> impl Iterator<Item = (&'static str, String)> {
        let named = |bundle: &str| [OPENSSL_VARIABLE, "REQUESTS_CA_BUNDLE"].map(|name| (name, bundle.to_owned()));
        self.bundle.into_iter().flat_map(named)
    }

    /// A further default for apps, whose commands may start Node.js or Bun in any way.
    pub fn node_variable(&self) -> Option<(String, String)> {
        self.bundle.map(|bundle| (NODE_VARIABLE.to_owned(), bundle.to_owned()))
    }

    /// The first argument of a function's Node.js.
    pub fn node_flag(&self) -> Option<String> {
        self.bundle.map(|_| NODE_FLAG.to_owned())
    }

    /// Replaces the variable in an app's `env` by the flag, if `command` is Node.js and the app has kept the defaults.
    pub fn defer_loading(&self, command: &mut DirectCommand, env: &[(String, String)]) {
        let Some(bundle) = self.bundle else { return };
        let value = |name: &str| {
            let entry = env.iter().chain(&command.env).rfind(|(other, _)| other == name);
            entry.map_or("", |(_, value)| value.as_str())
        };
        let is_node = command.argv.first().is_some_and(|program| Path::new(program).ends_with("node"));
        let has_defaults = value(NODE_VARIABLE) == bundle && value(OPENSSL_VARIABLE) == bundle;
        let options = format!("{} {}", value("NODE_OPTIONS"), command.argv.join(" "));
        // The last two run the app in a child, without loading `v8-flags.js` first.
        let has_conflict = ["--use-", "--run", "--watch"].iter().any(|option| options.contains(option));
        if is_node && has_defaults && options.contains("v8-flags.js") && !has_conflict {
            command.argv.insert(1, NODE_FLAG.to_owned());
            command.env.push((NODE_VARIABLE.to_owned(), String::new()));
        }
    }
}

/// Whether `bundle` is known to hold only Mozilla's CAs, which Debian and Alpine list in `usr`.
fn is_stock(bundle: &Path, usr: &Path) -> bool {
    let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    let Ok(files) = fs::read_dir(usr.join("share/ca-certificates/mozilla")) else { return false };
    let public: Vec<String> = files.flatten().map(|file| read(&file.path()).trim().to_owned()).collect();
    let bundle = read(bundle);
    let mut certificates = bundle.trim().split_inclusive("-----END CERTIFICATE-----").map(str::trim);
    !bundle.is_empty() && certificates.all(|certificate| public.iter().any(|known| known == certificate))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_bundle_of_mozillas_cas_is_stock() {
        let usr = tempfile::tempdir().unwrap();
        let (bundle, mozilla) = (usr.path().join("bundle"), usr.path().join("share/ca-certificates/mozilla"));
        let pem = |name: &str| format!("-----BEGIN CERTIFICATE-----\n{name}\n-----END CERTIFICATE-----\n");
        fs::write(&bundle, pem("a") + &pem("b")).unwrap();
        assert!(!is_stock(&bundle, usr.path()));
        fs::create_dir_all(&mozilla).unwrap();
        for (name, expected) in [("a", false), ("c", false), ("b", true)] {
            fs::write(mozilla.join(name), pem(name)).unwrap();
            assert_eq!(is_stock(&bundle, usr.path()), expected, "{name}");
        }
    }

    #[test]
    fn the_flag_replaces_the_variable_only_where_it_has_the_same_effect() {
        let pair = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let env = [(NODE_VARIABLE, "/ca"), (OPENSSL_VARIABLE, "/ca"), ("NODE_OPTIONS", "-r v8-flags.js")].map(pair);
        for (line, own_variable, has_flag) in [
            ("/usr/bin/node a.js", "PORT", true),
            ("bun a.js", "PORT", false),
            ("node --use-bundled-ca a.js", "PORT", false),
            ("node --run start", "PORT", false),
            ("node a.js", "NODE_OPTIONS", false),
            ("node a.js", NODE_VARIABLE, false),
            ("node a.js", OPENSSL_VARIABLE, false),
        ] {
            let argv = line.split(' ').map(str::to_owned).collect();
            let mut command = DirectCommand { argv, env: vec![pair((own_variable, "own"))] };
            HostCas { bundle: Some("/ca") }.defer_loading(&mut command, &env);
            assert_eq!(command.argv[1] == NODE_FLAG, has_flag, "{line} {own_variable}");
        }
    }
}
