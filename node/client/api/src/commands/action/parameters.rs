//! The flag `--env`, and the warning about the parameters that an update removes.

use crate::{
    Collection, Error, Name,
    commands::{
        entity::{Entity, Target},
        values::{Pair, raw},
    },
    secrets::parse_name,
};

/// Adds the variables of `--env` flags to `parameters`, in place of those of the same name.
pub(super) fn add_variables(parameters: &mut Vec<Pair>, flags: &[String]) -> Result<(), Error> {
    for flag in flags {
        let (name, value) = flag.split_once('=').map_or((flag.as_str(), None), |(name, value)| (name, Some(value)));
        let key = parse_name(name).map_err(|cause| Error::Usage(format!("--env: {cause}")))?;
        let value = value.map(str::to_owned).or_else(|| std::env::var(name).ok());
        let value = value.ok_or_else(|| {
            Error::Usage(format!("--env {name}: this shell has no such variable; write {name}=VALUE"))
        })?;
        parameters.retain(|parameter| parameter.key != key);
        parameters.push(Pair { key, value: raw(value), init: true });
    }
    Ok(())
}

/// The warning for an update that replaces the parameters of `stored` with `given`, if it removes any.
pub(super) fn removal_warning(target: &Target, stored: &Entity, given: &[Pair]) -> Option<String> {
    let mut removed: Vec<&Pair> =
        stored.parameters.iter().filter(|old| given.iter().all(|new| new.key != old.key)).collect();
    if given.is_empty() || removed.is_empty() || stored.exec.components.is_some() {
        return None;
    }
    // An action is shown with the parameters of its package, which stay.
    if let Some(package) = target.name.package.clone() {
        let package = Name { package: None, entity: package, ..target.name.clone() };
        let inherited =
            target.client.get_as::<Entity>(&package.route(Collection::Packages)).unwrap_or_default().parameters;
        removed.retain(|old| !inherited.iter().any(|it| it.key == old.key && it.value.get() == old.value.get()));
    }
    let keys: Vec<&str> = removed.iter().map(|parameter| parameter.key.as_str()).collect();
    (!keys.is_empty()).then(|| format!("an update replaces all parameters, so it removed {}", keys.join(", ")))
}
