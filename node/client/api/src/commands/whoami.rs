//! `whisp whoami`.

use serde_json::json;

use crate::{Connection, Error, contexts, output};

/// Asks the host whose key is in effect, and says where the host and the key are set. It never prints the key.
pub fn run(connection: &Connection) -> Result<(), Error> {
    let settings = connection.settings()?;
    let client = connection.client()?;
    let host = client.host_list();
    let host_source = settings.host_source.as_deref().unwrap_or("the default");
    let key_source = settings.key.as_ref().map_or("the default", |(_, source)| source.as_str());
    let (namespace, role) = client
        .namespace_and_role()
        .map_err(|error| error.context(format_args!("Unable to check the key at {host} (from {host_source})")))?;
    // A context whose host is overridden would name the wrong cluster.
    let sets_host = |name: &String| contexts::path(name).is_ok_and(|path| path.as_os_str() == host_source);
    let context = contexts::active(connection.selected_context())?.filter(sets_host);
    if connection.json {
        return output::json(&json!({
            "namespace": namespace,
            "role": role,
            "context": context,
            "apihost": host,
            "apihostSource": host_source,
            "keySource": key_source,
        }));
    }
    let rows = [
        ("Namespace", Some(namespace)),
        ("Role", role),
        ("Context", context),
        ("Host", Some(format!("{host}, from {host_source}"))),
        ("Key", Some(format!("from {key_source}"))),
    ];
    for (label, value) in rows {
        if let Some(value) = value {
            output::line(&format!("{label:<11}{}", output::clean(&value)))?;
        }
    }
    Ok(())
}
