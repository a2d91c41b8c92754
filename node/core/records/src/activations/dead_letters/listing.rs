//! Reads a selection of dead letters as the API shows them, one page at a time.

use std::sync::Arc;

use protocol::{
    ActivationId, EntityName,
    retry::{DeadLetterQuery, PageStart},
};
use whisp_cluster::raft::ProposeError;
use whisp_entities::auth::Authenticator;
use whisp_public_api::bodies::dead_letters::DeadLetterDocument;

use super::{
    DeadLetters, PAGE, Selection,
    document::{document, ordering_keys},
};

/// Lists leave out payloads whose stored size is larger.
const LISTED_PAYLOAD_BYTES: u64 = 8 << 10;

#[derive(Clone)]
pub struct Listing {
    pub letters: DeadLetters,
    /// Has the key of sealed payloads.
    pub keys: Arc<Authenticator>,
    pub namespace: EntityName,
    pub selection: Selection,
    pub start: PageStart,
    /// How many letters may still be listed.
    pub remaining: u32,
    pub with_ordering_keys: bool,
}

impl Listing {
    /// The next letters with their IDs. It is empty only at the end.
    ///
    /// # Errors
    /// [`ProposeError`] if no leader answers in time; so for all methods here.
    pub async fn next_page(&mut self) -> Result<Vec<(ActivationId, DeadLetterDocument)>, ProposeError> {
        let mut selected = Vec::new();
        while selected.is_empty() && self.remaining > 0 {
            let limit = if self.selection.is_all() { self.remaining.min(PAGE) } else { PAGE };
            let (namespace, start) = (self.namespace.clone(), self.start);
            let query = DeadLetterQuery { namespace, start, limit, max_payload_bytes: LISTED_PAYLOAD_BYTES };
            let page = self.letters.page(query).await?.letters;
            let shares =
                self.letters.shares(&self.namespace, page.iter().map(|(letter, _)| letter.id).collect()).await?;
            for ((letter, stored), share) in page.iter().zip(&shares) {
                self.start = PageStart::After(letter.id);
                if self.remaining == 0 || !self.selection.matches_summary(letter, share.as_ref()) {
                    continue;
                }
                let mut listed = document(letter, share.as_ref(), stored.as_ref(), self.keys.data_key());
                let is_match = self.selection.matches_text(&listed)
                    || stored.is_none()
                        && self.selection.has_text()
                        && self.whole(letter.id).await?.is_some_and(|whole| self.selection.matches_text(&whole));
                if is_match {
                    listed.ordering_keys = stored.as_ref().filter(|_| self.with_ordering_keys).map(ordering_keys);
                    selected.push((letter.id, listed));
                    self.remaining -= 1;
                }
            }
            if page.len() < limit as usize {
                self.remaining = 0;
            }
        }
        Ok(selected)
    }

    /// The letter `id` with its payload, whatever its size and the selection.
    pub async fn whole(&self, id: ActivationId) -> Result<Option<DeadLetterDocument>, ProposeError> {
        let Some((letter, stored)) = self.letters.get(&self.namespace, id).await? else { return Ok(None) };
        let share = self.letters.shares(&self.namespace, vec![id]).await?.pop().flatten();
        Ok(Some(document(&letter, share.as_ref(), Some(&stored), self.keys.data_key())))
    }

    /// Deletes the selection on behalf of `subject`, and returns its size.
    pub async fn purge(mut self, subject: &str) -> Result<u64, ProposeError> {
        let mut purged = 0;
        loop {
            let ids: Vec<ActivationId> = self.next_page().await?.into_iter().map(|(id, _)| id).collect();
            if ids.is_empty() {
                return Ok(purged);
            }
            purged += ids.len() as u64;
            self.letters.delete(&self.namespace, ids, subject).await?;
        }
    }
}
