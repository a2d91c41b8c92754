//! A wrapper that lets the compiler prove `Send` and `Sync` once for a large type.

use std::{marker::PhantomData, ops::Deref};

/// A value that was shown to be `Send` and `Sync` when it was wrapped.
///
/// The compiler derives both traits from every field that a type can reach, and does so again for most futures that hold
/// the type. Wrap the content of a handle that reaches much of the node, and the search ends here.
#[derive(Debug)]
pub struct ThreadSafe<T> {
    value: T,
    /// Subtyping must not replace `T` with a type that [`Self::new`] has not checked.
    invariant: PhantomData<fn(T) -> T>,
}

// SAFETY: The fields are private, `T` is invariant, and the only constructor requires `T: Send + Sync`.
unsafe impl<T> Send for ThreadSafe<T> {}
// SAFETY: The same holds as for `Send`.
unsafe impl<T> Sync for ThreadSafe<T> {}

impl<T: Send + Sync> ThreadSafe<T> {
    pub const fn new(value: T) -> Self {
        Self { value, invariant: PhantomData }
    }
}

impl<T> Deref for ThreadSafe<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}
