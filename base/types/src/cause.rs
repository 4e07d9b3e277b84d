//! The cause of a fault, for code that must tell causes apart.

use std::any::Any;
use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

/// A value of any type that says what caused a [`Fault`](crate::Fault), such as a server's error code.
///
/// It stays in its process: it is neither stored nor sent. So it does not count when faults are compared.
#[derive(Clone, Default)]
pub struct Cause(Option<Arc<dyn Any + Send + Sync + RefUnwindSafe>>);

impl Cause {
    /// Wraps a value.
    pub fn new(cause: impl Any + Send + Sync + RefUnwindSafe) -> Self {
        Self(Some(Arc::new(cause)))
    }

    /// Returns the cause, if it has this type.
    #[must_use]
    pub fn get<T: Any>(&self) -> Option<&T> {
        let cause: &dyn Any = self.0.as_deref()?;
        cause.downcast_ref()
    }
}

impl PartialEq for Cause {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Cause {}

impl fmt::Debug for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cause").finish_non_exhaustive()
    }
}
