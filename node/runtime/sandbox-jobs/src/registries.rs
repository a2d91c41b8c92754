//! Tells package managers the node's registries, in the places that a project's own settings override.

use std::io;

use base64::prelude::{BASE64_STANDARD, Engine};
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{Workspace, environment::Variables, files};

/// One retry, so that a node without access to the registry fails quickly.
const NPM_SETTINGS: &str = "audit=false\nfund=false\nupdate-notifier=false\nfetch-retries=1\nfetch-retry-mintimeout=1000\nfetch-timeout=60000\n";

const PYTHON_INDEX_VARIABLES: [&str; 4] = ["PIP_INDEX_URL", "UV_DEFAULT_INDEX", "PIPENV_PYPI_MIRROR", "PDM_PYPI_URL"];

/// URLs. `None` leaves a tool its public registry.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Registries {
    pub npm: Option<String>,
    pub pip: Option<String>,
    pub go: Option<String>,
    pub maven: Option<String>,
    /// A sparse index.
    pub cargo: Option<String>,
}

impl Registries {
    /// The `user`'s own `PIP_INDEX_URL` applies to all Python installers.
    pub(crate) fn variables<'a>(&'a self, user: &'a Variables) -> Vec<(&'static str, &'a str)> {
        let mut variables = Vec::new();
        if let Some(index) = user.get("PIP_INDEX_URL").or(self.pip.as_ref()) {
            variables.extend(PYTHON_INDEX_VARIABLES.map(|name| (name, index.as_str())));
            // pip ignores an index without TLS unless its host is trusted.
            variables.extend(index.starts_with("http://").then(|| ("PIP_TRUSTED_HOST", authority(index).1)));
        }
        variables.extend(self.npm.as_deref().map(|url| ("WHISP_NPM_REGISTRY", url)));
        variables.extend(self.go.as_deref().map(|url| ("GOPROXY", url)));
        variables
    }

    pub(crate) fn write_files(&self, workspace: &Workspace) -> io::Result<()> {
        let home = &workspace.home;
        let registry = self.npm.as_deref().map(npm_settings).unwrap_or_default();
        let settings = [
            (home.join(".npmrc"), Some(format!("{NPM_SETTINGS}{registry}"))),
            // Yarn 1 searches the project's parents. npm, which would warn of this setting, does not.
            (workspace.above_project().join(".npmrc"), self.npm.as_deref().and_then(classic_yarn_settings)),
            (home.join(".yarnrc.yml"), self.npm.as_deref().map(yarn_settings)),
            (home.join(".m2/settings.xml"), self.maven.as_deref().map(maven_settings)),
            // Cargo searches the project's parents, whatever `CARGO_HOME` is.
            (workspace.above_project().join(".cargo/config.toml"), self.cargo.as_deref().and_then(cargo_settings)),
        ];
        for (path, text) in settings {
            text.map_or(Ok(()), |text| files::write(&path, text.as_bytes(), 0o644))?;
        }
        Ok(())
    }
}

/// The user and password of a registry's URL. Only Python's installers and Go take them from there.
struct Login {
    user: String,
    password: String,
}

impl Login {
    /// Returns `url` without its login, and the login.
    fn split(url: &str) -> (String, Option<Self>) {
        let (Some(credentials), _) = authority(url) else { return (url.to_owned(), None) };
        let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
        let [user, password] = [user, password].map(|text| percent_decode_str(text).decode_utf8_lossy().into_owned());
        (url.replacen(&format!("{credentials}@"), "", 1), Some(Self { user, password }))
    }

    /// As in HTTP's Basic scheme.
    fn encoded(&self) -> String {
        BASE64_STANDARD.encode(format!("{}:{}", self.user, self.password))
    }
}

fn npm_settings(url: &str) -> String {
    let (url, Some(login)) = Login::split(url) else { return format!("registry={url}\n") };
    let url = url.trim_end_matches('/');
    format!("registry={url}/\n{}:_auth={}\n", npm_scope(url), login.encoded())
}

/// By default, Yarn 1 logs in only for scoped packages.
fn classic_yarn_settings(url: &str) -> Option<String> {
    let (url, login) = Login::split(url);
    login.map(|_| format!("{}:always-auth=true\n", npm_scope(&url)))
}

/// The prefix that limits a setting to one registry, so that a project's own registry never gets the password.
fn npm_scope(url: &str) -> String {
    let (scheme, rest) = url.split_once(':').unwrap_or_default();
    let default_port = if scheme == "https" { ":443/" } else { ":80/" };
    format!("{}/", rest.trim_end_matches('/')).replacen(default_port, "/", 1)
}

fn yarn_settings(url: &str) -> String {
    let (_, address) = authority(url);
    let host = address.rsplit_once(':').filter(|_| !address.ends_with(']')).map_or(address, |(host, _)| host);
    let (url, login) = Login::split(url);
    let mut settings = json!({ "npmRegistryServer": url, "unsafeHttpWhitelist": [host] });
    if let Some(login) = login {
        let access = json!({ "npmAuthIdent": login.encoded(), "npmAlwaysAuth": true });
        settings["npmRegistries"][url.trim_end_matches('/')] = access;
    }
    settings.to_string()
}

fn maven_settings(url: &str) -> String {
    let escape = |text: &str| text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    let (url, login) = Login::split(url);
    let servers = login.map_or_else(String::new, |login| {
        let (user, password) = (escape(&login.user), escape(&login.password));
        format!("<server><id>node</id><username>{user}</username><password>{password}</password></server>")
    });
    let mirror = format!("<mirror><id>node</id><mirrorOf>central</mirrorOf><url>{}</url></mirror>", escape(&url));
    format!("<settings><servers>{servers}</servers><mirrors>{mirror}</mirrors></settings>\n")
}

/// Cargo refuses a second name for its own registry.
fn cargo_settings(url: &str) -> Option<String> {
    let url = Some(url.trim_end_matches('/')).filter(|url| *url != "https://index.crates.io")?;
    let (url, login) = Login::split(url);
    // A JSON string is a valid TOML string.
    let registry = json!(format!("sparse+{url}/"));
    let source = match login.as_ref().map(Login::encoded) {
        None => format!("[source.node]\nregistry = {registry}"),
        Some(login) => {
            format!(
                "[registries.node]\nindex = {registry}\ncredential-provider = 'cargo:token'\ntoken = 'Basic {login}'"
            )
        }
    };
    Some(format!("[source.crates-io]\nreplace-with = \"node\"\n{source}\n"))
}

/// The credentials of `url`, and its host with the port.
fn authority(url: &str) -> (Option<&str>, &str) {
    let authority = url.split('/').nth(2).unwrap_or_default();
    authority.rsplit_once('@').map_or((None, authority), |(credentials, address)| (Some(credentials), address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tool_gets_the_url_in_its_own_form() {
        let url = "http://ci:a%40b&c@registry.internal:8081/all";
        assert!(yarn_settings(url).contains(r#"["registry.internal"]"#));
        assert_eq!(cargo_settings("https://index.crates.io/"), None);
        assert!(cargo_settings("http://a/b").unwrap().contains(r#"registry = "sparse+http://a/b/""#));
        for settings in [npm_settings(url), yarn_settings(url), cargo_settings(url).unwrap()] {
            assert!(settings.contains("Y2k6YUBiJmM=") && !settings.contains("ci:"), "{settings}");
        }
        assert_eq!(npm_settings("https://u:p@a:443/b"), "registry=https://a:443/b/\n//a/b/:_auth=dTpw\n");
        assert_eq!(classic_yarn_settings("https://u:p@a").unwrap(), "//a/:always-auth=true\n");
        assert_eq!(classic_yarn_settings("https://a/@b"), None);
        let maven = maven_settings(url);
        assert!(maven.contains("<username>ci</username><password>a@b&amp;c</password>"), "{maven}");
        assert!(maven.contains("<url>http://registry.internal:8081/all</url>"), "{maven}");

        let registries = Registries { pip: Some(url.to_owned()), ..Registries::default() };
        assert!(registries.variables(&Variables::new()).contains(&("PIP_TRUSTED_HOST", "registry.internal:8081")));
        let own = Variables::from([("PIP_INDEX_URL".to_owned(), "https://own/simple".to_owned())]);
        assert!(registries.variables(&own).iter().all(|(_, value)| *value == "https://own/simple"));
    }
}
