//! Lists the addresses that close when the cluster reaches [`LEVEL`](super::LEVEL).

use std::{
    collections::{BTreeSet, HashMap},
    ops::ControlFlow,
};

use protocol::{EntityPath, FullyQualifiedName, annotations::is_web_exported, entity::Entity};
use raft_store::MetaReader;
use whisp_cluster::entities::{EntityError, decode};

use crate::Gateway;

impl Gateway {
    /// The own URLs, the host names and the other namespaces' operations that policies close, each with the action that it
    /// leads to or the API that closes it. Visits all entities, and blocks.
    ///
    /// # Errors
    /// If an entity cannot be read.
    pub fn closing_addresses(&self) -> Result<BTreeSet<String>, EntityError> {
        let (table, mut addresses) = (&self.0.table, BTreeSet::new());
        let namespaces = table.closed.namespaces();
        if namespaces.is_empty() {
            return Ok(addresses);
        }
        let mut closed_web_names = BTreeSet::new();
        for (name, home) in web_names(&self.0.groups.store().meta())? {
            if table.closed.closing_api(&name, &home).is_some() {
                let package = name.path.package.as_ref().map_or("default", |package| package.as_str());
                addresses.insert(format!("/api/v1/web/{}/{package}/{}", name.path.namespace, name.name));
                closed_web_names.insert(name);
            }
        }
        for (host, app) in namespaces.iter().flat_map(|namespace| table.hosts(namespace)) {
            if table.closed.closing_api(&app, &app).is_some() {
                addresses.insert(format!("{} (app /{app})", self.0.names.full_name(&host)));
            }
        }
        for api in table.namespaces().iter().flat_map(|namespace| table.apis(namespace)) {
            for operation in &api.definition.operations {
                let target = operation.backend.as_ref().map(|backend| &backend.action);
                if let Some(target) =
                    target.filter(|it| it.path.namespace != api.namespace && closed_web_names.contains(*it))
                {
                    let url = Self::url("", &api.namespace, &api.definition.base_path);
                    addresses.insert(format!("{url}, operation {} (action /{target})", operation.name));
                }
            }
        }
        Ok(addresses)
    }
}

/// Every name under which a web action has a URL, with the action that it resolves to.
fn web_names(reader: &MetaReader) -> Result<Vec<(FullyQualifiedName, FullyQualifiedName)>, EntityError> {
    let (mut actions, mut bindings, mut failure) = (Vec::new(), HashMap::<_, Vec<EntityPath>>::new(), None);
    reader.visit_entities(&mut |name, stored| {
        match decode(&name, &stored.value) {
            Ok(Entity::Action(action)) if is_web_exported(&action.annotations) => actions.push(name),
            Ok(Entity::Package(package)) => {
                if let Some(provider) = package.binding {
                    let provider = EntityPath::package(provider.namespace, provider.name);
                    bindings.entry(provider).or_default().push(EntityPath::package(name.path.namespace, name.name));
                }
            }
            Ok(_) => {}
            Err(error) => {
                failure = Some(error);
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    })?;
    if let Some(error) = failure {
        return Err(error);
    }
    let names = actions.iter().flat_map(|home| {
        let paths = bindings.get(&home.path).into_iter().flatten().chain([&home.path]);
        paths.map(|path| (FullyQualifiedName::new(path.clone(), home.name.clone()), home.clone()))
    });
    Ok(names.collect())
}
