//! Turns a live container into a fork, or into the template of its pool.

use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use super::Live;
use crate::{
    backend::FirstFork,
    template::{Inheritance, Template, TemplatePermit, TemplateShare, TemplateSlot},
    vitals::Vitals,
};

/// How a container relates to the template of its pool.
pub(super) enum Ancestry {
    None,
    /// It has run the top level itself. Its slot remembers that the pool has got no template.
    Unforked {
        _slot: Arc<TemplateSlot>,
    },
    Fork {
        share: TemplateShare,
        /// The part of `start_took` that a further fork would not need.
        saved: Duration,
        /// It ends because of its last call, and not for being idle or in the way.
        is_discarded: bool,
    },
}

impl Live {
    /// `None` if `template` cannot fork any more.
    pub(super) async fn fork(template: Arc<Template>, name: &str) -> Option<Self> {
        let began = Instant::now();
        let (mut container, share) = template.fork(name).await?;
        let Inheritance { attachment, error_mask } = share.template.inheritance.clone();
        if let Some(error_mask) = &error_mask {
            container.mask_logs(error_mask.log_mask()).await;
        }
        let ancestry = Ancestry::Fork { share, saved: Duration::ZERO, is_discarded: false };
        Some(Self { attachment, error_mask, ancestry, ..Self::new(container, began) })
    }

    /// Replaces a container without code by a fork of the template in `slot`. If there is none, returns the permit to
    /// become it.
    pub(crate) async fn join_template(&mut self, slot: Arc<TemplateSlot>) -> Option<TemplatePermit> {
        let began = Instant::now();
        loop {
            let template = match slot.template_or_permit().await {
                Ok(template) => template,
                Err(permit) => {
                    self.ancestry = Ancestry::Unforked { _slot: slot };
                    return Some(permit);
                }
            };
            let saved = self.start_took + began.elapsed();
            if let Some(mut fork) = Self::fork(template, self.container.name()).await {
                fork.start_took += saved;
                fork.boot_permit = self.boot_permit.take();
                fork.census_entry = self.census_entry.take();
                fork.runtime = self.runtime.clone();
                if let Ancestry::Fork { saved: own, .. } = &mut fork.ancestry {
                    *own = saved;
                }
                *self = fork;
                return None;
            }
        }
    }

    /// Makes the container, which has run the top level, its pool's template. It continues as the first fork.
    ///
    /// # Errors
    /// It stays an ordinary container.
    pub async fn become_template(&mut self, permit: TemplatePermit) -> io::Result<()> {
        let (saved, began) = (self.start_took, Instant::now());
        let FirstFork { container, source } = self.container.become_template().await?;
        self.start_took += began.elapsed();
        self.vitals = container.gauges().map(Vitals::new).map(Arc::new);
        self.connection = None;
        let inheritance = Inheritance { attachment: self.attachment.clone(), error_mask: self.error_mask.clone() };
        let share = permit.publish(std::mem::replace(&mut self.container, container), source, inheritance);
        self.ancestry = Ancestry::Fork { share, saved, is_discarded: false };
        Ok(())
    }

    /// Whether it has its code from a template, so that its `/init` needs only the variables of its first call.
    pub fn is_fork(&self) -> bool {
        self.template().is_some()
    }

    /// If it is a fork, how many forks of its template have failed since a call last succeeded.
    pub fn failed_forks(&self) -> Option<&std::sync::atomic::AtomicU32> {
        self.template().map(|template| &template.failed_forks)
    }

    /// Whether it is a fork, and its death could leave files or a held lock to the other forks.
    pub fn may_leave_shared_state(&self) -> bool {
        self.template().is_some_and(|template| template.has_new_files() || template.has_locks())
    }

    /// Notes that its lease has ended without a release.
    pub(crate) fn note_discard(&mut self) {
        if let Ancestry::Fork { is_discarded, .. } = &mut self.ancestry {
            *is_discarded = true;
        }
    }

    /// Whether it is a fork that ends because of its last call. The function then probably needs another.
    pub(crate) fn is_discarded_fork(&self) -> bool {
        matches!(self.ancestry, Ancestry::Fork { is_discarded: true, .. })
    }

    pub(crate) fn template(&self) -> Option<&Arc<Template>> {
        match &self.ancestry {
            Ancestry::Fork { share, .. } => Some(&share.template),
            Ancestry::None | Ancestry::Unforked { .. } => None,
        }
    }

    /// How long the start of another container beside this one takes.
    pub(crate) fn next_start(&self) -> Duration {
        match self.ancestry {
            Ancestry::Fork { saved, .. } => self.start_took.saturating_sub(saved),
            Ancestry::None | Ancestry::Unforked { .. } => self.start_took,
        }
    }
}
