//! The flags that select a host and a key, and their defaults.

use std::{env, fmt, path::PathBuf};

use clap::builder::{OsStringValueParser, TypedValueParser};

use crate::{
    Client, Error, HostList, Properties,
    client::{
        Options, refusal,
        transport::{self, Tls},
    },
    contexts, output,
};

/// The default address of a node on this machine.
pub const DEFAULT_HOST: &str = "http://127.0.0.1:3233";
/// OpenWhisk's public key of the user `guest`, which a node accepts only with `--dev`.
pub const DEVELOPMENT_KEY: &str =
    "23bc46b1-71f6-4ed5-8c54-816aa4f8c502:123zO3xZCLrMN6v2BKK1dXYFpXlPkccOFqm12CdAsMgRU4VrNZ9lyGVCGuMDGIwP";
const NO_KEY: &str = "no key is set: run `whisp setup` (with sudo for the system service), \
    `eval \"$(whisp dev --env)\"` for `whisp dev`, or `whisp property set --auth KEY`";
/// The first one that is set applies.
pub(crate) const HOST_VARIABLES: [&str; 2] = ["WHISK_APIHOST", "WHISP_APIHOST"];
pub(crate) const KEY_VARIABLES: [&str; 2] = ["WHISK_AUTH", "WHISP_AUTH"];
const HEADING: &str = "Connection";

/// The global flags of `wsk`. A flag overrides its environment variable, which overrides `.wskprops`.
#[derive(Clone, Default, clap::Args)]
// With `alias wsk='whisp -i'` a script's own `-i` comes second.
#[command(args_override_self = true)]
pub struct Connection {
    /// Print the output as JSON
    #[arg(long)]
    pub json: bool,
    /// URL of the API, or several with commas; HTTPS unless it starts with http://
    /// [default: WHISK_APIHOST, WHISP_APIHOST, .wskprops, the local node]
    #[arg(long, value_name = "HOST", help_heading = HEADING)]
    pub apihost: Option<String>,
    /// Key of the namespace [default: WHISK_AUTH, WHISP_AUTH, .wskprops]
    #[arg(short = 'u', long, value_name = "UUID:KEY", help_heading = HEADING)]
    pub auth: Option<String>,
    /// Version in the API's path [default: WHISK_APIVERSION, .wskprops, v1]
    #[arg(long, value_name = "VERSION", help_heading = HEADING)]
    pub apiversion: Option<String>,
    /// CA certificates (PEM) to trust instead of the system's [default: WHISP_CA_FILE, .wskprops]
    #[arg(long, value_name = "FILE", value_parser = maybe_empty_path(), help_heading = HEADING)]
    pub ca_file: Option<PathBuf>,
    /// Do not verify the host's certificate
    #[arg(short, long, help_heading = HEADING)]
    pub insecure: bool,
    /// Client certificate (PEM)
    #[arg(long = "cert", value_name = "FILE", value_parser = maybe_empty_path(), help_heading = HEADING)]
    pub client_cert: Option<PathBuf>,
    /// Private key (PEM) of the client certificate
    #[arg(long = "key", value_name = "FILE", value_parser = maybe_empty_path(), help_heading = HEADING)]
    pub client_key: Option<PathBuf>,
    /// Log each request on stderr
    #[arg(short, long, help_heading = HEADING)]
    pub verbose: bool,
    /// Same as --verbose
    #[arg(short, long, hide = true)]
    pub debug: bool,
    /// Use the host and key that `whisp context add` saved under this name [default: WHISP_CONTEXT]
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    pub context: Option<String>,
    /// The context of a project's stage. Unlike --context, it does not override the variables
    #[arg(long, value_name = "NAME", hide = true)]
    pub context_of_stage: Option<String>,
}

/// clap's own parser for paths rejects the empty value, which here means that the flag is absent.
fn maybe_empty_path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

/// The settings that are in effect, before defaults.
pub(crate) struct Settings {
    pub host: Option<String>,
    /// The flag, variable or file that `host` came from.
    pub host_source: Option<String>,
    /// The key, and where it came from.
    pub key: Option<(String, String)>,
    pub api_version: String,
    pub gateway_token: Option<String>,
    pub tls: Tls,
}

impl Connection {
    /// The client for these flags, the environment and `.wskprops`. It makes no request.
    ///
    /// # Errors
    /// If a setting is invalid, or a remote host has no key.
    pub fn client(&self) -> Result<Client, Error> {
        let settings = self.settings()?;
        if settings.host.is_none() && settings.key.is_some() {
            // The key may be meant for another host.
            output::warning(format_args!(
                "no API host is set, so the key goes to {DEFAULT_HOST}; set one with `whisp property set --apihost`"
            ));
        }
        let credentials = settings.credentials()?;
        crate::contexts::hints::note_key(&credentials.0);
        self.client_with(&settings, credentials)
    }

    /// A client that sends no key.
    pub(crate) fn anonymous_client(&self) -> Result<Client, Error> {
        self.client_with(&self.settings()?, (String::new(), "check the API host".to_owned()))
    }

    fn client_with(&self, settings: &Settings, (key, key_hint): (String, String)) -> Result<Client, Error> {
        let (api_version, verbose) = (settings.api_version.clone(), self.verbose || self.debug);
        let (gateway_token, explainer) = (settings.gateway_token.clone(), refusal::explainer());
        let options = Options { key, key_hint, api_version, gateway_token, verbose, progress: !self.json, explainer };
        Ok(Client::with_options(HostList::new(settings.host(), &settings.tls)?, options))
    }

    pub(crate) fn settings(&self) -> Result<Settings, Error> {
        Ok(self.resolve(&self.properties()?, |name| self.variable(name)))
    }

    /// The context that the flags or the stage select.
    pub(crate) fn selected_context(&self) -> Option<&str> {
        self.context.as_deref().or(self.context_of_stage.as_deref())
    }

    /// The file of the context in effect, or that of `WSK_CONFIG_FILE`.
    pub(crate) fn properties(&self) -> Result<Properties, Error> {
        contexts::active_path(self.selected_context())?.map_or_else(|| Ok(Properties::default()), Properties::load_from)
    }

    /// The value of an environment variable, unless it is blank or `--context` overrides it.
    pub(crate) fn variable(&self, name: &str) -> Option<String> {
        let is_overridden = self.context.is_some() && (HOST_VARIABLES.contains(&name) || KEY_VARIABLES.contains(&name));
        env::var(name).ok().filter(|value| !is_overridden && !value.trim().is_empty())
    }

    pub(crate) fn resolve(&self, properties: &Properties, variable: impl Fn(&str) -> Option<String>) -> Settings {
        let file = properties.path().map(|path| path.display().to_string()).unwrap_or_default();
        // An empty value, as from an unset shell variable, counts as absent, as it does for wsk.
        let first = |flag: &Option<String>, flag_name: &str, variables: &[&str], property: &str| {
            let property = properties.get(property).map(str::to_owned);
            std::iter::once((flag.clone(), flag_name))
                .chain(variables.iter().map(|&name| (variable(name), name)))
                .chain([(property, file.as_str())])
                .filter_map(|(value, source)| Some((value?.trim().to_owned(), source.to_owned())))
                .find(|(value, _)| !value.is_empty())
        };
        let path = |flag: &Option<PathBuf>, fallback: Option<&str>| {
            flag.clone().filter(|path| !path.as_os_str().is_empty()).or(fallback.map(PathBuf::from))
        };
        let ca_file = first(&None, "", &["WHISP_CA_FILE"], "CA_FILE");
        let (host, host_source) = first(&self.apihost, "--apihost", &HOST_VARIABLES, "APIHOST").unzip();
        Settings {
            host,
            host_source,
            key: first(&self.auth, "--auth", &KEY_VARIABLES, "AUTH"),
            api_version: first(&self.apiversion, "", &["WHISK_APIVERSION"], "APIVERSION")
                .map_or("v1".into(), |it| it.0),
            gateway_token: properties.get("APIGW_ACCESS_TOKEN").map(str::to_owned),
            tls: Tls {
                insecure: self.insecure,
                ca_file: path(&self.ca_file, ca_file.as_ref().map(|(path, _)| path.as_str())),
                client_cert: path(&self.client_cert, properties.get("CERT")),
                client_key: path(&self.client_key, properties.get("KEY")),
            },
        }
    }
}

impl Settings {
    pub fn host(&self) -> &str {
        self.host.as_deref().map_or(DEFAULT_HOST, |host| host.trim_end_matches('/'))
    }

    /// The key to send, and the next step if the host rejects it.
    pub fn credentials(&self) -> Result<(String, String), Error> {
        match &self.key {
            Some((key, source)) => Ok((
                key.clone(),
                format!("check the key in {source}, or set one with `whisp property set --auth KEY --force`"),
            )),
            None if HostList::parse(self.host())?.iter().all(transport::is_loopback) => {
                Ok((DEVELOPMENT_KEY.to_owned(), NO_KEY.to_owned()))
            }
            None => Err(Error::Usage(format!(
                "No key is set for {}; pass --auth or run `whisp property set --auth KEY`",
                self.host()
            ))),
        }
    }
}

/// Leaves the key out.
impl fmt::Debug for Connection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Connection").field("json", &self.json).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_override_variables_which_override_the_file() {
        let mut properties = Properties::default();
        for name in ["APIHOST", "AUTH", "APIVERSION"] {
            properties.set(name, "file").unwrap();
        }
        let flags = Connection { apihost: Some("flag/".into()), auth: Some(String::new()), ..Connection::default() };
        let settings = flags.resolve(&properties, |name| (name != "WHISK_APIVERSION").then(|| "variable\r".into()));
        assert_eq!((settings.host(), settings.api_version.as_str()), ("flag", "file"));
        assert_eq!(settings.key, Some(("variable".to_owned(), "WHISK_AUTH".to_owned())));
    }

    #[test]
    fn whisp_variables_rank_between_those_of_wsk_and_the_file() {
        let mut properties = Properties::default();
        properties.set("APIHOST", "file").unwrap();
        let variable = |name: &str| Some(if name == "WHISK_APIHOST" { String::new() } else { name.to_owned() });
        let settings = Connection::default().resolve(&properties, variable);
        assert_eq!(settings.host(), "WHISP_APIHOST");
        assert_eq!(settings.key.unwrap().0, "WHISK_AUTH");
    }

    #[test]
    fn without_settings_only_a_local_node_gets_the_development_key() {
        let resolve = |host: Option<&str>| {
            Connection { apihost: host.map(str::to_owned), ..Connection::default() }
                .resolve(&Properties::default(), |_| None)
        };
        assert_eq!(resolve(None).host(), DEFAULT_HOST);
        assert_eq!(resolve(None).credentials().unwrap().0, DEVELOPMENT_KEY);
        assert_eq!(resolve(Some("fn.test")).credentials().unwrap_err().exit_code(), 2);
        assert_eq!(resolve(Some("localhost,fn.test")).credentials().unwrap_err().exit_code(), 2);
    }
}
