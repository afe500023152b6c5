//! Which machine a thread runs on, and the macros that send a call to it.
//!
//! Each machine has the modules `fs`, `net`, `task` and `time`. In the two real machines, their
//! items have the same names and signatures, so that one expression serves both.

use std::cell::Cell;

thread_local! {
    /// Cores ask at every call of the runtime, some as their thread ends: this needs no destructor
    /// and costs them one load.
    static CURRENT: Cell<Machine> = const { Cell::new(Machine::OUTSIDE) };
}

/// The machines of this build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Machine {
    #[cfg(glommio)]
    Glommio,
    Portable,
    #[cfg(sim)]
    Simulated,
}

impl Machine {
    /// The machine of a thread that runs no core. Such a thread may read clocks and make buffers.
    #[cfg(glommio)]
    const OUTSIDE: Self = Self::Glommio;
    #[cfg(not(glommio))]
    const OUTSIDE: Self = Self::Portable;

    /// This thread's machine.
    #[inline]
    pub(crate) fn current() -> Self {
        CURRENT.get()
    }

    /// Makes this the thread's machine until the result is dropped.
    pub(crate) fn enter(self) -> Entered {
        Entered(CURRENT.replace(self))
    }
}

/// Gives the thread its earlier machine back.
pub(crate) struct Entered(Machine);

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.set(self.0);
    }
}

/// Evaluates the arm of one machine.
///
/// - `real(machine) => …, simulated(here) => …,` goes by the thread's machine. `machine` names the
///   module of that machine, and `here` is the simulated place. Both names are optional.
/// - `Enum, value; real(inner) => …, simulated(inner) => …,` goes by the machine that made a value
///   of a [`per_machine`] enum.
/// - `Enum, value; inner => …` does the same with one expression for all machines.
macro_rules! dispatch {
    (real $(($machine:ident))? => $real:expr, simulated $(($here:ident))? => $simulated:expr,) => {
        match $crate::dispatch::Machine::current() {
            #[cfg(glommio)]
            $crate::dispatch::Machine::Glommio => {
                $(use $crate::glommio_machine as $machine;)?
                $real
            }
            $crate::dispatch::Machine::Portable => {
                $(use $crate::portable as $machine;)?
                $real
            }
            #[cfg(sim)]
            $crate::dispatch::Machine::Simulated => {
                $(let $here = $crate::sim::current().expect("simulated code has a place");)?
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

/// Declares an enum that holds the type `module::Type` of any machine, with conversions both ways.
/// The conversion to another machine's type panics.
macro_rules! per_machine {
    ($(#[$attribute:meta])* enum $name:ident = $module:ident::$type:ident) => {
        $(#[$attribute])*
        enum $name {
            #[cfg(glommio)]
            Glommio($crate::glommio_machine::$module::$type),
            Portable($crate::portable::$module::$type),
            #[cfg(sim)]
            Simulated($crate::sim::$module::$type),
        }

        #[cfg(glommio)]
        per_machine!($name::Glommio($crate::glommio_machine::$module::$type));
        per_machine!($name::Portable($crate::portable::$module::$type));
        #[cfg(sim)]
        per_machine!($name::Simulated($crate::sim::$module::$type));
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
                    _ => panic!("a value belongs to the machine on which it was made"),
                }
            }
        }
    };
}

pub(crate) use {dispatch, per_machine};
