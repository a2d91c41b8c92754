//! The cluster's account at the CA.

use instant_acme::{Account, ExternalAccountKey, NewAccount};
use protocol::document::Document;
use whisp_cluster::raft::PROPOSE_TIMEOUT;

use super::{
    documents::{StoredAccount, account_key},
    transport::{Transport, problem_type},
};
use crate::{
    AcmeConfig, TlsError,
    cluster::{Cluster, document, insert},
};

const SEALED_AS: &str = "ACME account";

pub(super) struct ClusterAccount<'a> {
    pub cluster: &'a Cluster,
    pub acme: &'a AcmeConfig,
    pub transport: Transport,
}

impl ClusterAccount<'_> {
    /// Registers the account on first use.
    pub async fn open(&self) -> Result<Account, TlsError> {
        let (groups, key) = (&self.cluster.groups, self.key());
        let stored = match document::<StoredAccount>(groups, &key).await? {
            Some(stored) => stored.value,
            None => insert(groups, &key, self.register().await.map_err(with_remedy)?).await?,
        };
        let credentials = self.cluster.key.unseal(SEALED_AS, &stored.sealed_credentials);
        let credentials =
            credentials.and_then(|json| serde_json::from_str(&json).ok()).ok_or(TlsError::Sealed(SEALED_AS))?;
        Ok(self.transport.account().from_credentials(credentials).await?)
    }

    /// Makes the next [`Self::open`] register again.
    pub async fn forget(&self) -> Result<(), TlsError> {
        self.cluster.groups.write_if(Vec::new(), vec![StoredAccount::delete(&self.key())]).await?;
        self.cluster.groups.up_to_date(PROPOSE_TIMEOUT).await?;
        Ok(())
    }

    async fn register(&self) -> Result<StoredAccount, TlsError> {
        let contact = self.acme.email.as_ref().map(|email| format!("mailto:{email}"));
        let contact = Vec::from_iter(contact.as_deref());
        // An `AcmeConfig` exists only if the operator has accepted the terms.
        let account = NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
        let external = self.cluster.external_account.as_ref();
        let binding = external.map(|external| ExternalAccountKey::new(external.key_id.clone(), &external.hmac_key));
        let directory = self.acme.directory.clone();
        let (_, credentials) = self.transport.account().create(&account, directory, binding.as_ref()).await?;
        let credentials = serde_json::to_string(&credentials).map_err(instant_acme::Error::from)?;
        Ok(StoredAccount { sealed_credentials: self.cluster.key.seal(SEALED_AS, &credentials) })
    }

    fn key(&self) -> String {
        account_key(self.acme, self.cluster.external_account.as_ref())
    }
}

fn with_remedy(error: TlsError) -> TlsError {
    if problem_type(&error) != Some("externalAccountRequired") {
        return error;
    }
    TlsError::Order(format!("{error}; set tls.acme.eab_key_id and eab_hmac_key to the credentials from your CA"))
}
