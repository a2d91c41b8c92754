//! Notification targets: the URLs to which a namespace's notices are posted.
//!
//! This file stores them. `message` has their formats, and `delivery` posts.

mod delivery;
mod message;

use std::sync::Arc;

use futures_util::FutureExt;
use protocol::{
    EntityName, ErrorCode,
    command::{Condition, MetaOp},
    document::{Document, Table},
    identity::UserDeletion,
    incident::{Finding, IncidentKey, IncidentKind},
    messages, spelling,
};
use serde::{Deserialize, Serialize};
use tokio::{runtime::Handle, sync::Semaphore};
use url::{Host, Url};
use whisp_admin_api::{NewNotificationTarget, NotificationTarget};
use whisp_base::{
    background::{self, loops},
    task,
};
use whisp_cluster::{
    data_key::DataKey,
    raft::{Groups, PROPOSE_TIMEOUT},
};
use whisp_egress::{Egress, FetchError};
use whisp_entities::EntityError;

use self::message::{Message, MessageFormat};

/// Per namespace. Concurrent additions can exceed it by their number.
const MAX_TARGETS: usize = 10;
const MAX_NAME_BYTES: usize = 64;
const MAX_URL_BYTES: usize = 2048;
/// On one node at a time, so that tests leave egress workers for deliveries.
const MAX_TESTS: usize = 4;
const LOOPBACK_ADVICE: &str = ". Without --dev, messages leave from a sandbox with a loopback interface of its own; use \
                               another address of the machine, and add it to egress.allowed_networks";

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Notifier {
    groups: Groups,
    key: DataKey,
    egress: Egress,
    /// Tells readers which cluster a message is from.
    public_url: String,
    tests: Arc<Semaphore>,
}

/// Its key is `namespace/name`.
#[derive(Clone, Serialize, Deserialize)]
struct StoredTarget {
    sealed_url: Vec<u8>,
    host: String,
    format: MessageFormat,
    /// The number of the last notice that it has received.
    position: u64,
    delivered_ms: Option<u64>,
    failure: Option<DeliveryFailure>,
}

#[derive(Clone, Serialize, Deserialize)]
struct DeliveryFailure {
    /// Consecutive ones.
    attempts: u32,
    /// When the backoff begins: at the failure, or so much later that it ends with the receiver's `Retry-After`.
    last_ms: u64,
    cause: String,
}

impl Document for StoredTarget {
    const TABLE: Table = Table::NOTIFICATION_TARGETS;
}

/// A target as one read found it.
#[derive(Clone)]
struct Target {
    id: IncidentKey,
    /// These hold until the target changes or becomes an orphan.
    unchanged: Vec<Condition>,
    stored: StoredTarget,
    /// The namespace has lost its last user since. A later user's notices must not go there.
    is_orphan: bool,
}

impl Notifier {
    /// Delivers until the groups stop.
    pub fn start(groups: Groups, key: DataKey, egress: Egress, public_url: String, runtime: &Handle) -> Self {
        let notifier = Self { groups, key, egress, public_url, tests: Arc::new(Semaphore::new(MAX_TESTS)) };
        let shared = notifier.clone();
        let deliver = loops::NOTIFICATIONS.supervise(move || delivery::run(shared.clone()));
        task::spawn_on(runtime, notifier.groups.stopped().clone().run_until_cancelled_owned(deliver).map(drop));
        notifier
    }

    pub async fn list(&self, namespace: &EntityName) -> Result<Vec<NotificationTarget>, EntityError> {
        Ok(self.current(namespace).await?.iter().map(|target| target.stored.shown(&target.id)).collect())
    }

    /// Replaces the target with the same name or, without a name, the same URL. It keeps its undelivered notices.
    pub async fn add(
        &self,
        namespace: &EntityName,
        new: NewNotificationTarget,
    ) -> Result<NotificationTarget, EntityError> {
        let url = parse_url(&new.url)?;
        let format = MessageFormat::choose(new.format.as_deref(), &url).map_err(EntityError::bad_request)?;
        let targets = self.current(namespace).await?;
        let name = new.name.map_or_else(|| Ok(self.default_name(&targets, &url, format)), check_name)?;
        let previous = targets.iter().find(|target| target.id.name == name).map(|target| &target.stored);
        let position = match previous {
            Some(previous) => previous.position,
            None if targets.len() >= MAX_TARGETS => {
                let text = format!("There are {MAX_TARGETS} notification targets. Remove one first.");
                return Err(EntityError::bad_request(text));
            }
            None => self.groups.notices(namespace, u64::MAX).await?.newest,
        };
        let id = IncidentKey::new(namespace, IncidentKind::Notification, &name);
        let stored = StoredTarget {
            sealed_url: self.key.seal(&associated_data(&id), url.as_str()),
            host: url.host_str().unwrap_or_default().to_owned(),
            format,
            position,
            delivered_ms: previous.and_then(|previous| previous.delivered_ms),
            failure: None,
        };
        self.write(stored.put(&id.to_string())).await?;
        Ok(stored.shown(&id))
    }

    pub async fn remove(&self, namespace: &EntityName, name: &str) -> Result<NotificationTarget, EntityError> {
        let Target { id, stored, .. } = self.find(namespace, name).await?;
        self.write(StoredTarget::delete(&id.to_string())).await?;
        Ok(stored.shown(&id))
    }

    /// Posts a test message from this node.
    pub async fn test(&self, namespace: &EntityName, name: &str) -> Result<NotificationTarget, EntityError> {
        let target = self.find(namespace, name).await?;
        let busy = |_| EntityError::refused(ErrorCode::TooManyRequests, "Too many test messages are being sent.");
        let _permit = self.tests.try_acquire().map_err(busy)?;
        let failed =
            |cause| EntityError::bad_request(format!("The message did not reach {}: {cause}", target.stored.host));
        self.post(&target, &Message::test(namespace, &self.public_url)).await.map_err(failed)?;
        Ok(target.stored.shown(&target.id))
    }

    pub async fn assess(&self, id: &IncidentKey) -> Result<Finding, EntityError> {
        let targets = self.read(id.to_string()).await?;
        Ok(targets.iter().find(|target| target.id == *id).map_or(Finding::Dismissed, Target::finding))
    }

    pub async fn assess_all(&self) -> Result<Vec<(IncidentKey, Finding)>, EntityError> {
        Ok(self.read(String::new()).await?.iter().map(|target| (target.id.clone(), target.finding())).collect())
    }

    async fn post(&self, target: &Target, message: &Message) -> Result<(), FetchError> {
        let unreadable = || FetchError::Failed("its URL cannot be decrypted; add it again".to_owned());
        let url = self.url_of(target).ok_or_else(unreadable)?;
        let (content_type, body) = message.encode(target.stored.format, &url);
        match self.egress.post(&url, content_type, &body).await {
            Err(error) if is_loopback(&url) && error.is_connect_failure() => {
                Err(FetchError::Failed(format!("{error}{LOOPBACK_ADVICE}")))
            }
            outcome => outcome,
        }
    }

    fn url_of(&self, target: &Target) -> Option<Url> {
        self.key.unseal(&associated_data(&target.id), &target.stored.sealed_url)?.parse().ok()
    }

    fn default_name(&self, targets: &[Target], url: &Url, format: MessageFormat) -> String {
        if let Some(same) = targets.iter().find(|target| self.url_of(target).as_ref() == Some(url)) {
            return same.id.name.clone();
        }
        let (mut name, mut number) = (format.name().to_owned(), 1);
        while targets.iter().any(|target| target.id.name == name) {
            number += 1;
            name = format!("{}-{number}", format.name());
        }
        name
    }

    async fn find(&self, namespace: &EntityName, name: &str) -> Result<Target, EntityError> {
        let targets = self.current(namespace).await?;
        targets.iter().find(|target| target.id.name == name).cloned().ok_or_else(|| {
            let closest = spelling::closest(name, targets.iter().map(|target| target.id.name.as_str()));
            let ending = closest.map_or_else(|| ".".to_owned(), |meant| format!("; did you mean `{meant}`?"));
            EntityError::refused(ErrorCode::NotFound, format!("No notification target has this name{ending}"))
        })
    }

    async fn current(&self, namespace: &EntityName) -> Result<Vec<Target>, EntityError> {
        self.groups.up_to_date(PROPOSE_TIMEOUT).await?;
        let mut targets = self.read(format!("{namespace}/")).await?;
        targets.retain(|target| !target.is_orphan);
        Ok(targets)
    }

    async fn read(&self, prefix: String) -> Result<Vec<Target>, EntityError> {
        let groups = self.groups.clone();
        background::blocking(move || read_targets(&groups, &prefix)).await
    }

    async fn write(&self, op: MetaOp) -> Result<(), EntityError> {
        let written = self.groups.write_if(Vec::new(), vec![op]).await?;
        written.map(drop).ok_or_else(|| EntityError::conflict(messages::CONCURRENT_MODIFICATION))
    }
}

impl StoredTarget {
    fn shown(&self, id: &IncidentKey) -> NotificationTarget {
        NotificationTarget {
            name: id.name.clone(),
            format: self.format.name().to_owned(),
            host: self.host.clone(),
            last_delivery: self.delivered_ms,
            error: self.failure.as_ref().map(|failure| failure.cause.clone()),
        }
    }
}

impl Target {
    fn finding(&self) -> Finding {
        let failure = self.stored.failure.as_ref();
        failure.map_or(Finding::Healthy, |failure| Finding::Down { message: failure.cause.clone(), count: 1 })
    }
}

/// Blocking.
fn read_targets(groups: &Groups, prefix: &str) -> Result<Vec<Target>, EntityError> {
    let documents =
        groups.documents::<StoredTarget>(prefix).map_err(|error| EntityError::Corrupted(error.to_string()))?;
    let mut targets = Vec::new();
    for (key, document) in documents {
        let id =
            IncidentKey::parse(IncidentKind::Notification, &key).ok_or_else(|| EntityError::Corrupted(key.clone()))?;
        let deletion = UserDeletion::last_user_key(&id.namespace);
        let deleted_at = groups.store().meta().get(&UserDeletion::meta_key(&deletion))?.map(|stored| stored.revision);
        let is_orphan = id.namespace != operators() && deleted_at > Some(document.revision);
        let unchanged = vec![
            StoredTarget::unchanged(&key, Some(document.revision)),
            UserDeletion::unchanged(&deletion, deleted_at),
        ];
        targets.push(Target { id, unchanged, stored: document.value, is_orphan });
    }
    Ok(targets)
}

/// Binds a ciphertext to its target, and tells it from other things that the data key seals.
fn associated_data(id: &IncidentKey) -> String {
    format!("notification:{id}")
}

/// No error quotes the URL.
fn parse_url(text: &str) -> Result<Url, EntityError> {
    let is_plain = text.len() <= MAX_URL_BYTES && !text.trim().contains(char::is_whitespace);
    let url = Url::parse(text).ok().filter(|url| is_plain && matches!(url.scheme(), "http" | "https"));
    let rule =
        format!("The URL must begin with https:// or http://, and have at most {MAX_URL_BYTES} bytes and no spaces.");
    url.ok_or_else(|| EntityError::bad_request(rule))
}

fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        host => host == Some(Host::Domain("localhost")),
    }
}

fn check_name(name: String) -> Result<String, EntityError> {
    let is_word = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if is_word && (1..=MAX_NAME_BYTES).contains(&name.len()) {
        return Ok(name);
    }
    Err(EntityError::bad_request(format!("A target's name has 1 to {MAX_NAME_BYTES} letters, digits, '-' and '_'.")))
}

/// The namespace that has the cluster's problems and the operators' notification targets.
pub(crate) fn operators() -> EntityName {
    EntityName::new("whisk.system").expect("a valid name")
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_stored_form_is_frozen() {
        whisp_testkit::frozen::assert_sample::<Vec<super::StoredTarget>>("notification-targets");
        assert_eq!(hex::encode(protocol::codec::encode(&super::MessageFormat::Teams)), "0104000000");
    }
}
