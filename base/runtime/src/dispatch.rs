//! Which backend a thread runs on, and the macros that send a call to it.
//!
//! Each backend has the modules `fs`, `net`, `task` and `time`. In the two real backends, their
//! items have the same names and signatures, so that one expression serves both.

use std::cell::Cell;

thread_local! {
    /// Cores ask at every call of the runtime, some as their thread ends: this needs no destructor
    /// and costs them one load.
    static CURRENT: Cell<Backend> = const { Cell::new(Backend::OUTSIDE) };
}

/// The backends of this build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Backend {
    #[cfg(glommio)]
    Glommio,
    Portable,
    #[cfg(sim)]
    Simulated,
}

impl Backend {
    /// The backend of a thread that runs no core. Such a thread may read clocks and make buffers.
    #[cfg(glommio)]
    const OUTSIDE: Self = Self::Glommio;
    #[cfg(not(glommio))]
    const OUTSIDE: Self = Self::Portable;

    /// This thread's backend.
    #[inline]
    pub(crate) fn current() -> Self {
        CURRENT.get()
    }

    /// Makes this the thread's backend until the result is dropped.
    pub(crate) fn enter(self) -> BackendGuard {
        BackendGuard(CURRENT.replace(self))
    }
}

/// Gives the thread its earlier backend back.
pub(crate) struct BackendGuard(Backend);

impl Drop for BackendGuard {
    fn drop(&mut self) {
        CURRENT.set(self.0);
    }
}

/// Evaluates the arm of one backend.
///
/// - `real(backend) => …, simulated(here) => …,` goes by the thread's backend. `backend` names the
///   module of that backend, and `here` is the simulated location. Both names are optional.
/// - `Enum, value; real(inner) => …, simulated(inner) => …,` goes by the backend that made a value
///   of a [`per_backend`] enum.
/// - `Enum, value; inner => …` does the same with one expression for all backends.
macro_rules! dispatch {
    (real $(($backend:ident))? => $real:expr, simulated $(($here:ident))? => $simulated:expr,) => {
        match $crate::dispatch::Backend::current() {
            #[cfg(glommio)]
            $crate::dispatch::Backend::Glommio => {
                $(use $crate::uring as $backend;)?
                $real
            }
            $crate::dispatch::Backend::Portable => {
                $(use $crate::portable as $backend;)?
                $real
            }
            #[cfg(sim)]
            $crate::dispatch::Backend::Simulated => {
                $(let $here = $crate::sim::current().expect("simulated code has a location");)?
                $simulated
            }
        }
    };
    (
        $name:ident, $value:expr;
        real($inner:pat) => $real:expr,
        simulated($simulated_inner:pat) => $simulated:expr,
    ) => {
        match $value {
            #[cfg(glommio)]
            $name::Glommio($inner) => $real,
            $name::Portable($inner) => $real,
            #[cfg(sim)]
            $name::Simulated($simulated_inner) => $simulated,
        }
    };
    ($name:ident, $value:expr; $inner:ident => $all:expr) => {
        dispatch!($name, $value; real($inner) => $all, simulated($inner) => $all,)
    };
}

/// Declares an enum that holds the type `module::Type` of any backend, with conversions both ways.
/// The conversion to another backend's type panics.
macro_rules! per_backend {
    ($(#[$attribute:meta])* enum $name:ident = $module:ident::$type:ident) => {
        $(#[$attribute])*
        enum $name {
            #[cfg(glommio)]
            Glommio($crate::uring::$module::$type),
            Portable($crate::portable::$module::$type),
            #[cfg(sim)]
            Simulated($crate::sim::$module::$type),
        }

        #[cfg(glommio)]
        per_backend!($name::Glommio($crate::uring::$module::$type));
        per_backend!($name::Portable($crate::portable::$module::$type));
        #[cfg(sim)]
        per_backend!($name::Simulated($crate::sim::$module::$type));
    };
    ($name:ident::$variant:ident($inner:ty)) => {
        impl From<$inner> for $name {
            fn from(inner: $inner) -> Self {
                Self::$variant(inner)
            }
        }

        impl From<$name> for $inner {
            fn from(any: $name) -> Self {
                match any {
                    $name::$variant(inner) => inner,
                    #[cfg(any(glommio, sim))]
                    _ => panic!("a value belongs to the backend on which it was made"),
                }
            }
        }
    };
}

pub(crate) use {dispatch, per_backend};
