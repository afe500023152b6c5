//! The traits that a store implements to serve the interfaces of the schema.
//!
//! All but [`RawService`] are expanded from a table of methods: see [`pinion_capnp::interface`].

mod admin;
mod raw;
mod txn;
mod watch;

pub(crate) use admin::AdminCall;
pub use admin::AdminService;
pub use raw::RawService;
pub(crate) use txn::TxnCall;
pub use txn::{NoTxns, TxnService};
pub(crate) use watch::WatchCall;
pub use watch::{NoWatches, WatchService};

use pinion_capnp::Refusal;

/// Expands a table of methods to a service's trait, and to an enum of its calls. The header names
/// both, the module that has the calls' types, and further items of the trait.
macro_rules! service {
    (
        {
            $(#[$doc:meta])*
            pub trait $service:ident by $calls:ident in $module:ident { $($more:tt)* }
        }
        $($(#[$method_doc:meta])*
        @$number:literal $method:ident($call:ident $(, $call_context:ident)?)
        $(or $second_method:ident($second:ident) if $is_second:ident)?
        $({ $($rule:tt)* })?;)*
    ) => {
        $(#[$doc])*
        pub trait $service: 'static {
            $($(#[$method_doc])*
            fn $method(
                &self,
                call: $module::$call,
                $($call_context: &$crate::CallContext,)?
            ) -> impl Future<Output = pinion_capnp::interface::AnswerOf<$module::$call>> {
                let _ = (call, $($call_context)?);
                std::future::ready(Err($crate::services::not_served(stringify!($method))))
            })*

            $($(#[doc = concat!("The second call of the method `", stringify!($method), "`.")]
            fn $second_method(
                &self,
                _call: $module::$second,
            ) -> impl Future<Output = pinion_capnp::interface::AnswerOf<$module::$second>> {
                std::future::ready(Err($crate::services::not_served(stringify!($second_method))))
            })?)*

            $($more)*
        }

        #[allow(clippy::large_enum_variant, reason = "a call is boxed as a whole")]
        pub(crate) enum $calls {
            $($call($module::$call),)*
            $($($second($module::$second),)?)*
        }

        impl $calls {
            /// The names and the numbers of the methods.
            pub(crate) const METHODS: &[(&str, u16)] = &[$((stringify!($method), $number)),*];

            /// Reads the call `question` of the method with this number. An error is the answer to
            /// a call that makes no sense.
            pub(crate) fn read(
                question: u32,
                method: u16,
                params: capnp::any_pointer::Reader<'_>,
                limits: &pinion_capnp::RequestLimits,
            ) -> Result<Self, pinion_capnp::interface::Message> {
                use pinion_capnp::interface::read_call;
                match method {
                    $($($number if $module::$is_second(params) => {
                        read_call(question, params, limits).map(Self::$second)
                    })?)*
                    $($number => read_call(question, params, limits).map(Self::$call),)*
                    _ => Err(pinion_capnp::rpc::no_such_method(question)),
                }
            }

            /// Runs the call `question`, and returns its answer. Each method has a future of its
            /// own, so that a frequent one does not take the memory of the largest.
            pub(crate) fn run<'a>(
                self,
                question: u32,
                service: &'a impl $service,
                call_context: &'a $crate::CallContext,
            ) -> futures_util::future::LocalBoxFuture<'a, pinion_capnp::interface::Message> {
                use pinion_capnp::interface::write_answer;
                // Some interfaces have no call that needs it.
                let _ = call_context;
                match self {
                    $(Self::$call(call) => pinion_runtime::boxed(|| async move {
                        $(let $call_context = call_context;)?
                        let answer = service.$method(call $(, $call_context)?).await;
                        write_answer(question, &answer)
                    }),)*
                    $($(Self::$second(call) => pinion_runtime::boxed(|| async move {
                        let answer = service.$second_method(call).await;
                        write_answer(question, &answer)
                    }),)?)*
                }
            }
        }
    };
}

pub(crate) use service;

/// The refusal of a call that a service does not implement.
pub(crate) fn not_served(method: &str) -> Refusal {
    Refusal::invalid(format!("this store does not serve the call {method}"))
}

#[cfg(test)]
mod tests {
    use super::{AdminCall, TxnCall, WatchCall};
    use crate::link::LinkCall;

    /// Names and numbers of the methods of an interface, as its schema has them. Retired methods
    /// are left out.
    fn methods<'s>(schema: &'s str, interface: &str) -> Vec<(&'s str, u16)> {
        let start = schema.find(&format!("interface {interface} {{")).unwrap();
        let body = schema[start..].split("\n}").next().unwrap();
        let served = body.split("\n\n").filter(|text| !text.contains("# Retired:"));
        let lines = served.flat_map(str::lines);
        let declared = lines.filter_map(|line| line.strip_prefix("  ")?.split_once(" @"));
        let numbered = declared.filter(|(name, _)| !name.contains(' '));
        numbered
            .map(|(name, rest)| (name, rest.split(' ').next().unwrap().parse().unwrap()))
            .collect()
    }

    #[test]
    fn calls_have_the_numbers_of_the_schema() {
        let admin = methods(include_str!("../../schema/admin.capnp"), "Admin");
        let link = methods(include_str!("../../schema/link.capnp"), "Link");
        let txn = methods(include_str!("../../schema/txn.capnp"), "TxnKv");
        let watch = methods(include_str!("../../schema/watch.capnp"), "Watch");
        let all = [(admin, AdminCall::METHODS), (link, LinkCall::METHODS), (txn, TxnCall::METHODS)];
        for (schema, declared) in all.into_iter().chain([(watch, WatchCall::METHODS)]) {
            let schema: Vec<_> =
                schema.into_iter().map(|(name, number)| (name.to_lowercase(), number)).collect();
            let declared: Vec<_> =
                declared.iter().map(|(name, number)| (name.replace('_', ""), *number)).collect();
            assert_eq!(declared, schema);
        }
    }
}
