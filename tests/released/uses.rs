//! Macros that turn a list of declarations into code that uses each of them. The code compiles
//! only while the library agrees with the list.

/// Builds each struct with a literal, so that no field can be added, removed or changed.
macro_rules! structs {
    ($($name:ident { $($field:ident: $type:ty),* $(,)? })*) => {
        $(const _: () = {
            let _ = |$($field: $type),*| $name { $($field),* };
        };)*
    };
}

/// Reads each field. The struct may have more.
macro_rules! fields {
    ($($name:ty { $($field:ident: $type:ty),* $(,)? })*) => {
        $(const _: fn(&$name) = |value| {
            $(returns::<*const $type>(&raw const value.$field);)*
        };)*
    };
}

/// Builds each variant. The enum may have more.
macro_rules! variants {
    ($name:ident {
        $($variant:ident $(($($inner:ty),*))? $({ $($field:ident: $type:ty),* })?),* $(,)?
    }) => {
        $(const _: () = {
            let _ = || -> $name {
                $name::$variant
                    $(($(some::<$inner>()),*))?
                    $({ $($field: some::<$type>()),* })?
            };
        };)*
    };
}

/// Builds each variant and matches exhaustively, so that no variant can be added either.
macro_rules! enums {
    ($($name:ident {
        $($variant:ident $(($($inner:ty),*))? $({ $($fields:tt)* })?),* $(,)?
    })*) => {
        $(
            variants!($name { $($variant $(($($inner),*))? $({ $($fields)* })?),* });
            const _: fn($name) = |value| match value {
                $($name::$variant { .. })|* => {}
            };
        )*
    };
}

/// Calls each function with arguments of the given types, and gives the result to `$check`, which
/// is one of the functions below.
macro_rules! functions {
    ($check:ident, mod $module:ident { $($name:ident($($argument:ty),*) -> $result:ty;)* }) => {
        $(const _: fn() = || $check::<$result>($module::$name($(some::<$argument>()),*));)*
    };
    ($check:ident, $owner:ty { $($name:ident($($argument:ty),*) -> $result:ty;)* }) => {
        $(const _: fn() = || $check::<$result>(<$owner>::$name($(some::<$argument>()),*));)*
    };
}

/// Demands the traits in brackets of each type that follows them.
macro_rules! traits {
    ($([$($bounds:tt)*] $($type:ty),*;)*) => {
        $(const _: () = {
            const fn implements<T: $($bounds)*>() {}
            $(implements::<$type>();)*
        };)*
    };
}

/// Stands for a value in code that is compiled and never run.
pub(super) fn some<T>() -> T {
    unreachable!("the declarations are only compiled")
}

pub(super) fn returns<T>(_: T) {}

pub(super) fn yields<T>(_: impl Iterator<Item = T>) {}

pub(super) fn resolves<T>(_: impl Future<Output = T>) {}

pub(super) fn resolves_on_any_thread<T>(_: impl Future<Output = T> + Send) {}
