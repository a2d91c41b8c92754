//! Named keys against a real store.

use protocol::{
    ActivationId, FullyQualifiedName,
    call::{ActionCall, Caller, Principal, Version},
};

use super::*;

impl Fixture {
    fn keys(&self) -> RoleKeys {
        RoleKeys::new(self.groups.clone(), Arc::clone(&self.authenticator))
    }

    async fn owner(&self, subject: &str, namespace: &str) -> (Arc<Identity>, Credentials) {
        let credentials = self.create(subject, Some(namespace)).await.unwrap().credentials;
        (self.login(&credentials).unwrap(), credentials)
    }

    async fn key(&self, owner: &Identity, name: &str, role: Role) -> Credentials {
        self.keys()
            .create(owner, &NewKey { name: name.to_owned(), role, expires_in_ms: None })
            .await
            .unwrap()
            .credentials
    }

    fn role(&self, credentials: &Credentials) -> Option<Role> {
        self.authenticator.verify(&credentials.uuid, &credentials.key, 0).ok().map(|caller| caller.access.role)
    }

    fn for_actions(&self, credentials: &Credentials) -> Credentials {
        Credentials::parse(&self.authenticator.credentials_of(&credentials.uuid).unwrap()).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_named_key_follows_its_user() {
    let fixture = Fixture::new().await;
    let ((alice, _), (bobby, _)) = (fixture.owner("alice", "team").await, fixture.owner("bobby", "team").await);
    let (ci, kept) = (fixture.key(&alice, "ci", Role::Deployer).await, fixture.key(&bobby, "k", Role::Viewer).await);
    let fixture = fixture.reopened().await;
    assert_eq!(fixture.role(&ci), Some(Role::Deployer));
    assert_eq!(fixture.login(&ci), Err(AuthError::Invalid), "an identity alone would count as an owner");
    assert_eq!(fixture.authenticator.owner(&alice.namespace).unwrap(), Some(Arc::clone(&alice)));
    assert_eq!(fixture.authenticator.verify(&ci.uuid, &ci.key, 0).unwrap().access.account, Some(Arc::clone(&alice)));

    fixture.users.set_blocked("alice", true).await.unwrap();
    assert_eq!((fixture.role(&ci), fixture.role(&kept)), (None, Some(Role::Viewer)));
    fixture.users.set_blocked("alice", false).await.unwrap();
    fixture.users.rotate("alice", Some("team")).await.unwrap();
    assert_eq!(fixture.role(&ci), Some(Role::Deployer));

    fixture.users.delete("alice", None).await.unwrap();
    fixture.owner("alice", "team").await;
    assert_eq!((fixture.role(&ci), fixture.role(&kept)), (None, Some(Role::Viewer)));
    assert!(!fixture.users.has_key(&ci.uuid).unwrap());
    assert_eq!(fixture.keys().list(&alice.namespace).await.unwrap().len(), 1);
    let late = NewKey { name: "late".to_owned(), role: Role::Owner, expires_in_ms: None };
    assert!(matches!(fixture.keys().create(&alice, &late).await, Err(KeyError::CallerDeleted)));
}

#[tokio::test(flavor = "multi_thread")]
async fn actions_get_no_owners_key_once_a_lower_role_has_existed() {
    let fixture = Fixture::new().await;
    let ((alice, own), (_, other)) = (fixture.owner("alice", "team").await, fixture.owner("bobby", "team2").await);
    let second = fixture.key(&alice, "second", Role::Owner).await;
    assert_eq!(fixture.for_actions(&own), own);
    assert_eq!(fixture.role(&fixture.for_actions(&second)), Some(Role::Deployer));

    let invoker = fixture.key(&alice, "invoker", Role::Invoker).await;
    let of_invoker = fixture.for_actions(&invoker);
    assert_eq!(fixture.role(&of_invoker), Some(Role::Invoker));
    fixture.keys().revoke(&alice.namespace, "invoker").await.unwrap();
    let fixture = fixture.reopened().await;
    assert_eq!((fixture.role(&invoker), fixture.role(&of_invoker)), (None, None));
    let of_owner = fixture.for_actions(&own);
    assert_eq!((fixture.role(&own), fixture.role(&of_owner)), (Some(Role::Owner), Some(Role::Deployer)));
    assert_eq!(fixture.for_actions(&other), other);
    fixture.users.rotate("alice", Some("team")).await.unwrap();
    assert_eq!(fixture.role(&of_owner), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_holder_of_an_expired_key_learns_the_cause() {
    let fixture = Fixture::new().await;
    let (alice, _) = fixture.owner("alice", "team").await;
    let new = NewKey { name: "ci".to_owned(), role: Role::Owner, expires_in_ms: Some(1000) };
    let CreatedKey { info, credentials, .. } = fixture.keys().create(&alice, &new).await.unwrap();
    let at = |key: &str, ms| fixture.authenticator.verify(&credentials.uuid, key, info.created + ms).err();
    assert_eq!(at(&credentials.key, 999), None);
    assert_eq!(at(&credentials.key, 1000), Some(Refusal::Expired("ci".to_owned())));
    assert_eq!(at(&fixture.for_actions(&credentials).key, 1000), Some(Refusal::Expired("ci".to_owned())));
    assert_eq!(at(&Credentials::random().key, 1000), Some(AuthError::Invalid.into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_use_is_stored_at_most_every_five_minutes() {
    let mut fixture = Fixture::new().await;
    let (alice, _) = fixture.owner("alice", "team").await;
    let key = fixture.key(&alice, "ci", Role::Viewer).await;
    for (used_ms, stored_ms) in [(10_000, 10_000), (309_999, 10_000), (310_000, 310_000)] {
        fixture.authenticator.verify(&key.uuid, &key.key, used_ms).unwrap();
        assert_eq!(fixture.keys().list(&alice.namespace).await.unwrap()[0].last_used, Some(used_ms));
        fixture.keys().save_uses().await;
        fixture = fixture.reopened().await;
        assert_eq!(fixture.keys().list(&alice.namespace).await.unwrap()[0].last_used, Some(stored_ms));
    }
    fixture.keys().revoke(&alice.namespace, "ci").await.unwrap();
    fixture.key(&alice, "ci", Role::Viewer).await;
    assert_eq!(fixture.keys().list(&alice.namespace).await.unwrap()[0].last_used, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn names_lifetimes_and_the_number_of_keys_are_limited() {
    let fixture = Fixture::new().await;
    let (alice, _) = fixture.owner("alice", "team").await;
    let refusal = async |name: &str, expires_in_ms| {
        let new = NewKey { name: name.to_owned(), role: Role::Viewer, expires_in_ms };
        fixture.keys().create(&alice, &new).await.unwrap_err()
    };
    for name in ["", "..", "a/b", "a b", "ä", &"a".repeat(61)] {
        assert!(matches!(refusal(name, None).await, KeyError::Name), "{name}");
    }
    for lifetime in [0, u64::MAX] {
        assert!(matches!(refusal("a", Some(lifetime)).await, KeyError::Lifetime));
    }
    for number in 0..100 {
        fixture.key(&alice, &format!("k{number}"), Role::Viewer).await;
    }
    assert!(matches!(refusal("k0", None).await, KeyError::Exists(_)));
    assert!(matches!(refusal("more", None).await, KeyError::TooMany));
    fixture.users.delete("alice", None).await.unwrap();
    assert!(fixture.keys().list(&alice.namespace).await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn sign_ins_to_apps_are_issued_once_and_have_their_own_limit() {
    let fixture = Fixture::new().await;
    let ((alice, _), keys) = (fixture.owner("alice", "team").await, fixture.keys());
    let person = Person { provider: "p".to_owned(), id: "i".to_owned(), name: "carol".to_owned() };
    let hour = Duration::from_secs(3600);
    let visit = async |id: u32| {
        keys.sign_in_to_app(&id.to_string(), person.clone(), &alice.namespace, Role::Viewer, hour).await
    };
    let (first, second) = tokio::join!(visit(0), visit(0));
    assert_ne!(first.is_ok(), second.is_ok());
    for id in 1..100 {
        visit(id).await.unwrap();
    }
    assert!(matches!(visit(0).await, Err(crate::auth::KeyError::Exists(_))));
    assert!(matches!(visit(100).await, Err(crate::auth::KeyError::SignInRate)));
    keys.sign_in(person.clone(), &alice.namespace, Role::Viewer, hour).await.unwrap();
    assert_eq!(keys.list(&alice.namespace).await.unwrap().len(), 101);
}

#[tokio::test(flavor = "multi_thread")]
async fn sign_ins_and_the_work_of_a_namespace_end_only_with_its_last_user() {
    let fixture = Fixture::new().await;
    let ((alice, _), _) = (fixture.owner("alice", "team").await, fixture.owner("bobby", "team").await);
    let person = Person { provider: "p".to_owned(), id: "i".to_owned(), name: "carol".to_owned() };
    let (_, sign_in) =
        fixture.keys().sign_in(person, &alice.namespace, Role::Invoker, Duration::from_secs(3600)).await.unwrap();
    let of_namespace = fixture.authenticator.namespace_caller(&alice);
    let by_key = |uuid: &str| Caller { principal: Principal::Key(uuid.to_owned()), ..of_namespace.clone() };
    let all = [by_key(&alice.uuid), by_key(&sign_in.uuid), of_namespace.clone()].map(work);
    let runnable = async |fixture: &Fixture| {
        let mut runnable = Vec::new();
        for work in &all {
            runnable.push(fixture.authenticator.standing(work, 0).await.unwrap() == Standing::Active);
        }
        runnable
    };

    fixture.users.set_blocked("alice", true).await.unwrap();
    assert_eq!(runnable(&fixture).await, [false, true, true]);
    fixture.users.delete("alice", None).await.unwrap();
    assert_eq!(runnable(&fixture).await, [false, true, true]);
    assert_eq!(fixture.role(&sign_in), Some(Role::Invoker));
    fixture.users.set_blocked("bobby", true).await.unwrap();
    assert_eq!((runnable(&fixture).await, fixture.role(&sign_in)), (vec![false; 3], None));

    fixture.users.delete("bobby", None).await.unwrap();
    fixture.owner("alice", "team").await;
    let fixture = fixture.reopened().await;
    assert_eq!((runnable(&fixture).await, fixture.role(&sign_in)), (vec![false; 3], None));
    assert_eq!(fixture.authenticator.api_key_for(&all[2]), None);
}

fn work(caller: Caller) -> ActionCall {
    let action = FullyQualifiedName::parse("team/a").unwrap();
    ActionCall::new(ActivationId::new(0), action, Version::Unresolved, caller, "".into())
}
