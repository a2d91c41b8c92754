//! A setting that can change while the node runs.

use std::{
    fmt,
    ops::Deref,
    sync::{Arc, OnceLock},
};

/// Dereferences to the latest value without a lock. Clones share it.
///
/// Earlier values are kept, so that references to them stay valid. That suits only values that an operator changes.
pub struct LiveSetting<T>(Arc<Version<T>>);

struct Version<T> {
    value: T,
    next: OnceLock<Box<Self>>,
}

impl<T> LiveSetting<T> {
    fn latest(&self) -> &Version<T> {
        let mut version = &*self.0;
        while let Some(next) = version.next.get() {
            version = next;
        }
        version
    }
}

impl<T: PartialEq> LiveSetting<T> {
    /// Returns whether the value has changed.
    pub fn set(&self, value: T) -> bool {
        if value == **self {
            return false;
        }
        let mut version = Box::new(Version { value, next: OnceLock::new() });
        while let Err(overtaken) = self.latest().next.set(version) {
            version = overtaken;
        }
        true
    }
}

impl<T> Deref for LiveSetting<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.latest().value
    }
}

impl<T> From<T> for LiveSetting<T> {
    fn from(value: T) -> Self {
        Self(Arc::new(Version { value, next: OnceLock::new() }))
    }
}

impl<T: Default> Default for LiveSetting<T> {
    fn default() -> Self {
        T::default().into()
    }
}

impl<T> Clone for LiveSetting<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: fmt::Debug> fmt::Debug for LiveSetting<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clones_see_a_change_and_earlier_references_stay_valid() {
        let setting = LiveSetting::from(1);
        let (clone, earlier) = (setting.clone(), &*setting);
        assert_eq!([1, 2, 2, 3].map(|value| setting.set(value)), [false, true, false, true]);
        assert_eq!((*clone, *earlier), (3, 1));
    }
}
