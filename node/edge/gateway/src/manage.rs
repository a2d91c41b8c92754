//! Creates, reads and deletes APIs. A change is one conditional write, which is planned again after a conflict.

use std::{collections::BTreeSet, sync::Arc};

use protocol::{
    EntityName,
    command::{Condition, MetaKey, MetaTxn},
    document::Document,
    identity::Identity,
    purge::PurgeMarker,
};
use serde_json::Value;
use tokio::sync::OwnedMutexGuard;
use whisp_api_spec::{
    request::Form,
    swagger::{
        edit::{self, Endpoint},
        import, paths, protection, storable,
    },
};
use whisp_base::{clock, task::boxed};
use whisp_cluster::{
    documents::Versioned,
    raft::{Groups, PROPOSE_TIMEOUT},
};

use crate::{
    Creation, Definition, Gateway, GatewayError,
    closed::Change,
    domains,
    error::blocking,
    gateway::select,
    hosts,
    policy::{self, ApiId},
    stored::{ApiCount, StoredApi, api_key, split_key},
};

/// The total size of a namespace's documents, which `getApi` returns at once.
const MAX_NAMESPACE_BYTES: usize = 16 << 20;
/// Bounds a namespace's share of every node's routing table, which the size of its documents does not.
const MAX_NAMESPACE_SEGMENTS: u32 = 100_000;
/// Attempts of one write. It fails only when another write has succeeded, so this is a count and not a timeout, which
/// a slow disk would exhaust.
pub(crate) const MAX_ATTEMPTS: u32 = 200;
/// Writes of one namespace that may queue on a node.
const MAX_QUEUED: usize = 256;
/// `/api/v1` is the REST API.
const RESERVED_NAMESPACE: &str = "v1";

/// An API as its owner reads it.
pub struct Exported {
    pub base_path: String,
    /// JSON text.
    pub swagger: String,
}

/// A caller's exclusive right, on this node, to change the APIs and host names of its namespace.
pub struct Turn {
    pub(crate) caller: Identity,
    _lock: OwnedMutexGuard<()>,
}

/// What to delete.
pub struct Removal {
    /// A base path or an API name.
    pub api: String,
    /// `None`: the whole API.
    pub path: Option<String>,
    /// `None`: all operations of the path.
    pub method: Option<String>,
}

impl Gateway {
    /// Queues for a change. Parse the request afterwards: parsed JSON can take many times the size of its text.
    ///
    /// # Errors
    /// [`GatewayError::Contended`] if the queue is full.
    pub async fn turn(&self, caller: &Identity) -> Result<Turn, GatewayError> {
        let lock = self.write_lock(&caller.namespace);
        if Arc::strong_count(&lock) > MAX_QUEUED {
            return Err(GatewayError::Contended);
        }
        Ok(Turn { caller: caller.clone(), _lock: lock.lock_owned().await })
    }

    /// Creates, extends or replaces an API of the caller's namespace. Returns it, and warnings about policies that ended and
    /// addresses that close or open.
    ///
    /// # Errors
    /// [`GatewayError`]; the API stays as it was, unless the outcome of a proposal is unknown.
    #[boxed]
    pub async fn create_api(
        &self,
        turn: Turn,
        Creation(form): Creation,
    ) -> Result<(Exported, Vec<String>), GatewayError> {
        let caller = &turn.caller;
        if caller.namespace.as_str() == RESERVED_NAMESPACE {
            return Err(format!("The namespace '{RESERVED_NAMESPACE}' cannot have APIs: its URL is taken.").into());
        }
        match form {
            Form::Swagger { swagger, origin } => self.import(caller, swagger, origin).await,
            Form::Endpoint { api, title, endpoint } => self.extend(caller, api, title, endpoint).await,
        }
    }

    async fn import(
        &self,
        caller: &Identity,
        mut swagger: Value,
        origin: String,
    ) -> Result<(Exported, Vec<String>), GatewayError> {
        let namespace = caller.namespace.clone();
        let prepared = blocking(move || {
            let definition = import::prepare(&mut swagger, &namespace, &origin)?;
            Ok((swagger, definition))
        });
        let (swagger, definition) = prepared.await?;
        self.policies().verify(&definition.policy).await.map_err(|error| error.to_string())?;
        self.change(caller, move |gateway, apis| {
            if let Some(before) = apis.swagger(gateway, &definition.base_path) {
                protection::check_dropped_policies(&before, &swagger)?;
            }
            let replaced = apis.definition(gateway, &definition.base_path);
            let warnings = replaced.map(|replaced| protection::replacement_warnings(&replaced, &definition));
            let (txn, of_addresses) = apis.put(gateway, &swagger)?;
            let api = Exported { base_path: definition.base_path.to_string(), swagger: swagger.to_string() };
            Ok((txn, (api, [warnings.unwrap_or_default(), of_addresses].concat())))
        })
        .await
    }

    async fn extend(
        &self,
        caller: &Identity,
        api: String,
        title: Option<String>,
        endpoint: Box<Endpoint>,
    ) -> Result<(Exported, Vec<String>), GatewayError> {
        self.change(caller, move |gateway, apis| {
            let (base_path, mut swagger) = match apis.find(&api)? {
                Some((key, stored)) => (split_key(key).1.to_owned(), stored.value.swagger(key, &gateway.0.key)?),
                None => {
                    let base_path = paths::base_path(&api)?;
                    let swagger = edit::new_document(&base_path, title.as_ref().unwrap_or(&api), &endpoint);
                    (base_path, swagger)
                }
            };
            let restored = protection::add_operation(&mut swagger, &endpoint, &apis.namespace)?;
            apis.check_kept_targets(gateway, &base_path, &swagger)?;
            let (txn, of_addresses) = apis.put(gateway, &swagger)?;
            let definitions =
                apis.definition(gateway, &base_path).zip(Definition::compile(&swagger, &apis.namespace).ok());
            let warnings = definitions.map(|(before, after)| protection::replacement_warnings(&before, &after));
            let warnings = [Vec::from_iter(restored), warnings.unwrap_or_default(), of_addresses].concat();
            Ok((txn, (Exported { base_path, swagger: swagger.to_string() }, warnings)))
        })
        .await
    }

    /// Deletes an API, a path or an operation of the caller's namespace. An API ends with its last operation, unless it has
    /// keys, shares or policies. Returns warnings about such an API, and about the policies that are kept.
    ///
    /// # Errors
    /// As [`Self::create`].
    #[boxed]
    pub async fn delete_api(&self, turn: Turn, removal: Removal) -> Result<Vec<String>, GatewayError> {
        self.change(&turn.caller, move |gateway, apis| {
            let entry = apis.find(&removal.api)?.ok_or_else(|| format!("API '{}' does not exist.", removal.api))?;
            match &removal.path {
                Some(path) => apis.delete_operations(gateway, entry, path, removal.method.as_deref()),
                None => apis.delete_with_warnings(gateway, entry),
            }
        })
        .await
    }

    /// Up to `limit` APIs of `namespace` after the first `skip`, by base path: all, or those that `api` names.
    ///
    /// # Errors
    /// [`GatewayError`] if the store cannot be read.
    #[boxed]
    pub async fn export(
        &self,
        namespace: &EntityName,
        api: Option<String>,
        skip: usize,
        limit: usize,
    ) -> Result<Vec<Exported>, GatewayError> {
        let (gateway, namespace) = (self.clone(), namespace.clone());
        blocking(move || {
            let apis = StoredApis::read(&gateway.0.groups, namespace)?;
            let selected = api.map_or_else(|| apis.entries.iter().collect(), |api| apis.select(&api));
            let export = |(key, stored): &Entry| {
                let swagger = stored.value.json(key, &gateway.0.key)?;
                Ok(Exported { base_path: split_key(key).1.to_owned(), swagger })
            };
            selected.into_iter().skip(skip).take(limit).map(export).collect()
        })
        .await
    }

    async fn change<T: Send + 'static>(
        &self,
        caller: &Identity,
        plan: impl Fn(&Self, &StoredApis) -> Result<(MetaTxn, T), GatewayError> + Send + Sync + 'static,
    ) -> Result<T, GatewayError> {
        let (groups, plan) = (&self.0.groups, Arc::new(plan));
        for _ in 0..MAX_ATTEMPTS {
            groups.up_to_date(PROPOSE_TIMEOUT).await?;
            let (gateway, plan, caller) = (self.clone(), Arc::clone(&plan), caller.clone());
            let planned = blocking(move || {
                let groups = &gateway.0.groups;
                let (mut txn, result) = plan(&gateway, &StoredApis::read(groups, caller.namespace)?)?;
                // A request that outlives its user must not leave an API behind.
                let key = MetaKey::AuthKey(caller.uuid);
                if groups.store().meta().get(&key).map_err(|error| GatewayError::Document(error.into()))?.is_none() {
                    return Err("The caller's key has been deleted.".to_owned().into());
                }
                txn.conditions.push(Condition::Exists(key));
                Ok((txn, result))
            });
            let (txn, result) = planned.await?;
            if groups.write_if(txn.conditions, txn.ops).await?.is_some() {
                return Ok(result);
            }
        }
        Err(GatewayError::Contended)
    }
}

/// Prepares the deletion of the last user of `namespace`, so that a later owner of the name inherits nothing of the
/// gateway. Deletes the APIs' keys and shares now, because they may not fit into one log entry, and returns what the
/// deletion's transaction must add. The APIs stay until then, and keep their targets closed. That transaction fails if an
/// API has changed in between.
///
/// # Errors
/// [`GatewayError`]; some keys may be deleted already.
#[boxed]
pub async fn release_namespace(groups: &Groups, namespace: &EntityName) -> Result<MetaTxn, GatewayError> {
    // Fixed at the first look, so that a user who keeps creating keys cannot prolong this.
    let mut attempts = None;
    while attempts != Some(0) {
        groups.up_to_date(PROPOSE_TIMEOUT).await?;
        let (reader, namespace) = (groups.clone(), namespace.clone());
        let planned = blocking(move || {
            let apis = StoredApis::read(&reader, namespace)?;
            let mut deletion = apis.recount(0);
            for (key, stored) in &apis.entries {
                let id = ApiId::new(&apis.namespace, &stored.value.id);
                let (condition, ops) = policy::removal(&reader, &id)?;
                if policy::has_keys_or_shares(&reader, &id)? {
                    return Ok((MetaTxn { conditions: vec![condition], ops }, apis.entries.len() as u32));
                }
                deletion.conditions.push(condition);
                deletion.ops.extend(ops.into_iter().chain([StoredApi::delete(key)]));
            }
            let (conditions, ops) = policy::namespace_removal(&reader, &apis.namespace)?;
            let mut txn = MetaTxn { conditions, ops };
            txn.conditions.extend(deletion.conditions);
            txn.ops.extend(deletion.ops);
            domains::revoke_all(&reader, &apis.namespace, &mut txn)?;
            hosts::retire_all(&reader, &apis.namespace, &mut txn)?;
            Ok((txn, 0))
        });
        let (txn, apis_left) = planned.await?;
        if apis_left == 0 {
            return Ok(txn);
        }
        groups.write_if(txn.conditions, txn.ops).await?;
        attempts = Some(attempts.unwrap_or(apis_left + MAX_ATTEMPTS) - 1);
    }
    Err(GatewayError::Contended)
}

type Entry = (String, Versioned<StoredApi>);

/// The APIs of a namespace as stored on this node, and the transactions that change them.
struct StoredApis {
    namespace: EntityName,
    count: Option<Versioned<ApiCount>>,
    entries: Vec<Entry>,
}

impl StoredApis {
    fn read(groups: &Groups, namespace: EntityName) -> Result<Self, GatewayError> {
        // The count is read first: if an API changes after that, the count's condition fails.
        let count = groups.document(namespace.as_str())?;
        Ok(Self { count, entries: groups.documents(&api_key(&namespace, "/"))?, namespace })
    }

    fn select(&self, base_path_or_name: &str) -> Vec<&Entry> {
        select(&self.entries, base_path_or_name, |(key, stored)| (split_key(key).1, &stored.value.title))
    }

    fn find(&self, base_path_or_name: &str) -> Result<Option<&Entry>, String> {
        match self.select(base_path_or_name)[..] {
            [] => Ok(None),
            [entry] => Ok(Some(entry)),
            _ => Err(format!("Multiple APIs have the name '{base_path_or_name}'. Specify the base path instead.")),
        }
    }

    /// `None` if there is no such API, or if its document is unreadable or invalid, which must not prevent a replacement.
    fn definition(&self, gateway: &Gateway, base_path: &str) -> Option<Definition> {
        Definition::compile(&self.swagger(gateway, base_path)?, &self.namespace).ok()
    }

    /// `None` if there is no such API, or if its document is unreadable.
    fn swagger(&self, gateway: &Gateway, base_path: &str) -> Option<Value> {
        let (key, stored) = self.entries.iter().find(|(key, _)| split_key(key).1 == base_path)?;
        stored.value.swagger(key, &gateway.0.key).ok()
    }

    /// Refuses the `edited` document if it keeps a route into a namespace that was purged after the API was written.
    /// Such a route is dead only because the API is older than the purge, so the edit would lead it to the next user.
    fn check_kept_targets(&self, gateway: &Gateway, base_path: &str, edited: &Value) -> Result<(), GatewayError> {
        let Some((_, stored)) = self.entries.iter().find(|(key, _)| split_key(key).1 == base_path) else {
            return Ok(());
        };
        let targets = |definition: Option<Definition>| -> BTreeSet<EntityName> {
            let operations = definition.iter().flat_map(|definition| definition.operations.iter());
            let namespaces =
                operations.filter_map(|operation| Some(&operation.backend.as_ref()?.action.path.namespace));
            namespaces.filter(|namespace| **namespace != self.namespace).cloned().collect()
        };
        for namespace in &targets(Definition::compile(edited, &self.namespace).ok()) {
            let marker = gateway.0.groups.document::<PurgeMarker>(namespace.as_str())?;
            if marker.is_some_and(|marker| stored.revision < marker.revision)
                && targets(self.definition(gateway, base_path)).contains(namespace)
            {
                return Err(GatewayError::Refused(format!(
                    "The API has a route into the namespace '{namespace}', which was purged and may belong to somebody \
                     else now. Replace the API's whole document, or delete the API."
                )));
            }
        }
        Ok(())
    }

    /// Validates `swagger` and stores it under its base path. Also returns the warnings about addresses that close or open.
    fn put(&self, gateway: &Gateway, swagger: &Value) -> Result<(MetaTxn, Vec<String>), GatewayError> {
        let (json, after) = storable(swagger, &self.namespace)?;
        let warnings =
            Change { gateway, namespace: &self.namespace, base_path: &after.base_path, after: Some(&after) }.check()?;
        let Definition { base_path, title, segments, .. } = after;
        let key = api_key(&self.namespace, &base_path);
        let old = self.entries.iter().find(|(other, _)| *other == key).map(|(_, stored)| &stored.value);
        let api = StoredApi {
            id: old.map_or_else(|| uuid::Uuid::new_v4().simple().to_string(), |old| old.id.clone()),
            title,
            updated_ms: clock::unix_ms(),
            segments,
            sealed_swagger: gateway.0.key.seal(&key, &json),
        };
        let (all, max_apis) = (|| self.others(&key).chain([&api]), gateway.0.config.max_apis);
        if old.is_none() && all().count() > max_apis as usize {
            return Err(format!("A namespace can have at most {max_apis} APIs.").into());
        }
        if all().map(|api| api.sealed_swagger.len()).sum::<usize>() > MAX_NAMESPACE_BYTES {
            return Err(
                format!("The APIs of a namespace can have at most {MAX_NAMESPACE_BYTES} bytes in total.").into()
            );
        }
        if all().map(|api| api.segments).sum::<u32>() > MAX_NAMESPACE_SEGMENTS {
            return Err(format!(
                "The operations of a namespace can have at most {MAX_NAMESPACE_SEGMENTS} path segments."
            )
            .into());
        }
        let mut txn = self.recount(all().count());
        txn.ops.push(api.put(&key));
        Ok((txn, warnings))
    }

    /// Deletes one operation of `path`, or all of them. Also returns the warnings for the caller.
    fn delete_operations(
        &self,
        gateway: &Gateway,
        entry @ (key, stored): &Entry,
        path: &str,
        method: Option<&str>,
    ) -> Result<(MetaTxn, Vec<String>), GatewayError> {
        let (groups, id) = (&gateway.0.groups, ApiId::new(&self.namespace, &stored.value.id));
        let before = stored.value.swagger(key, &gateway.0.key)?;
        let mut after = before.clone();
        edit::remove(&mut after, path, method)?;
        self.check_kept_targets(gateway, split_key(key).1, &after)?;
        if !protection::has_operations(&after) {
            protection::keep_credentials(&before, &mut after);
        }
        let mut warnings = Vec::from_iter(protection::keep_deleted(&before, &mut after));
        // Only an API with a key policy can gain a key or a share, so none can appear in an API that is deleted here.
        let (txn, of_addresses) = if protection::has_operations(&after) {
            protection::check_remaining(&before, &after)?;
            protection::check_rerouted(&before, &after, &self.namespace)?;
            self.put(gateway, &after)?
        } else if protection::has_api_policies(&after) || policy::has_keys_or_shares(groups, &id)? {
            let base_path = split_key(key).1;
            warnings.push(format!(
                "The API {base_path} has no operations left, but keeps its keys and policies. To end those too, run \
                 `whisp api delete {base_path}`."
            ));
            self.put(gateway, &after)?
        } else {
            self.delete_with_warnings(gateway, entry)?
        };
        warnings.extend(of_addresses);
        Ok((txn, warnings))
    }

    /// [`Self::delete`], with the warnings about addresses that open.
    fn delete_with_warnings(
        &self,
        gateway: &Gateway,
        (key, stored): &Entry,
    ) -> Result<(MetaTxn, Vec<String>), GatewayError> {
        let change = Change { gateway, namespace: &self.namespace, base_path: split_key(key).1, after: None };
        Ok((self.delete(&gateway.0.groups, key, &stored.value)?, change.check()?))
    }

    /// Deletes an API with its keys.
    fn delete(&self, groups: &Groups, key: &str, api: &StoredApi) -> Result<MetaTxn, GatewayError> {
        let (condition, ops) = policy::removal(groups, &ApiId::new(&self.namespace, &api.id))?;
        let mut txn = self.recount(self.others(key).count());
        txn.conditions.push(condition);
        txn.ops.push(StoredApi::delete(key));
        txn.ops.extend(ops);
        Ok(txn)
    }

    fn others(&self, key: &str) -> impl Iterator<Item = &StoredApi> {
        self.entries.iter().filter(move |(other, _)| other != key).map(|(_, stored)| &stored.value)
    }

    fn recount(&self, apis: usize) -> MetaTxn {
        let key = self.namespace.as_str();
        MetaTxn {
            conditions: vec![ApiCount::unchanged(key, self.count.as_ref().map(|count| count.revision))],
            ops: vec![if apis == 0 { ApiCount::delete(key) } else { ApiCount(apis as u32).put(key) }],
        }
    }
}
