//! How a remote call is declared, and what both ends of a connection make of it.
//!
//! A call is a type that holds its parameters and implements [`Call`]; what it returns implements
//! [`Answer`]. The macro `interface!` lists the calls of an interface of the schema, each with the
//! number of its method. It makes
//! - the trait that a store implements to serve the interface, with one function for each call;
//! - an enum of the calls, by which the serving end reads any of them and has it answered;
//! - the [`Method`] of each call, by which the asking end sends it.

pub use crate::convert::DecodeError;

use crate::Refusal;
use crate::connection::rpc;
use crate::limits::RequestLimits;
use capnp::any_pointer;
use capnp::message::{Builder, HeapAllocator};
use capnp::traits::Owned;

/// Words of a message without data of any length.
pub(crate) const MESSAGE_WORDS: usize = 64;

/// A message of the RPC protocol that is ready to be sent.
pub(crate) type Message = Builder<HeapAllocator>;

/// A remote call: a type that holds the call's parameters.
pub trait Call: Sized + 'static {
    /// The schema's struct of the parameters.
    type Params: Owned;
    /// What the call returns.
    type Answer: Answer;

    /// Writes the parameters.
    fn write(&self, params: <Self::Params as Owned>::Builder<'_>);

    /// Reads the parameters and checks them. They may come from an adversary.
    fn read(
        params: <Self::Params as Owned>::Reader<'_>,
        limits: &RequestLimits,
    ) -> Result<Self, DecodeError>;

    /// Words that the lists, texts and data of the parameters take, roughly. The message is then
    /// allocated in one piece.
    fn words(&self) -> usize {
        0
    }
}

/// The outcome of the call `C`: its answer, or why it was refused.
pub type AnswerOf<C> = Result<<C as Call>::Answer, Refusal>;

/// What a call returns.
pub trait Answer: Sized + 'static {
    /// The schema's struct of the results.
    type Results: Owned;

    /// Writes the results.
    fn write(&self, results: <Self::Results as Owned>::Builder<'_>);

    /// Writes why a call was refused. `false` if the schema's results have no place for that: the
    /// caller then gets an exception.
    fn write_refusal(refusal: &Refusal, results: <Self::Results as Owned>::Builder<'_>) -> bool {
        let _ = (refusal, results);
        false
    }

    /// Reads the results: the answer, or why the call was refused.
    fn read(
        results: <Self::Results as Owned>::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError>;

    /// Words that the lists, texts and data of the results take, roughly.
    fn words(&self) -> usize {
        0
    }
}

/// An interface of the schema.
pub trait Interface {
    /// The schema's id of the interface.
    const ID: u64;
}

/// A call that is a method of the interface `I`.
pub trait Method<I: Interface>: Call {
    /// The schema's number of the method.
    const NUMBER: u16;
}

/// Reads the parameters of the call `question`. An error is the answer to a call that makes no
/// sense.
pub(crate) fn read_call<C: Call>(
    question: u32,
    params: any_pointer::Reader<'_>,
    limits: &RequestLimits,
) -> Result<C, Message> {
    let read =
        params.get_as().map_err(DecodeError::from).and_then(|params| C::read(params, limits));
    read.map_err(|error| match error {
        DecodeError::Malformed(error) => rpc::malformed(question, &error),
        DecodeError::Refused(refusal) => write_answer::<C::Answer>(question, &Err(refusal)),
    })
}

/// The message that answers the call `question`.
pub(crate) fn write_answer<A: Answer>(question: u32, answer: &Result<A, Refusal>) -> Message {
    let words = answer.as_ref().map_or(0, A::words);
    let mut message = rpc::message(MESSAGE_WORDS + words);
    let results = rpc::begin_results(&mut message, question).init_as();
    match answer {
        Ok(answer) => answer.write(results),
        Err(refusal) if A::write_refusal(refusal, results) => {}
        Err(refusal) => return rpc::refusal(question, refusal),
    }
    message
}

/// Declares the calls of an interface; see the module. What stands behind `and` goes to the trait
/// as it is. A call that is declared with `room` also gets its connection's room for answers.
/// After `or` stands a second call with the same number, and the test of its parameters.
///
/// A released public enum gets no new variant. To add a call to such an interface, give it a
/// private enum and keep the public one as its name, as `TxnKv` shows.
macro_rules! interface {
    (
        $(#[$doc:meta])*
        pub trait $service:ident serves $interface:ident($client:ty) by $vis:vis enum $calls:ident {
            $($(#[$method_doc:meta])*
            @$number:literal $method:ident($call:ident $(, $room:ident)?)
            $(or $second_method:ident($second:ident) if $is_second:path)?;)*
        }
        $(and { $($more:tt)* })?
    ) => {
        $(#[$doc])*
        pub trait $service: 'static {
            $($(#[$method_doc])*
            fn $method(
                &self,
                call: $call,
                $($room: &$crate::server::AnswerRoom,)?
            ) -> impl Future<Output = $crate::interface::AnswerOf<$call>> {
                let _ = (call, $($room)?);
                std::future::ready(Err($crate::interface::not_served(stringify!($method))))
            })*

            $($(#[doc(hidden)]
            fn $second_method(
                &self,
                _call: $second,
            ) -> impl Future<Output = $crate::interface::AnswerOf<$second>> {
                std::future::ready(Err($crate::interface::not_served(stringify!($second_method))))
            })?)*

            $($($more)*)?
        }

        #[allow(clippy::large_enum_variant, reason = "a call is boxed as a whole")]
        #[doc = concat!("A call of the interface `", stringify!($interface), "`.")]
        $vis enum $calls {
            $($(#[$method_doc])* $call($call),)*
            $($($second($second),)?)*
        }

        impl $crate::interface::Interface for $interface {
            const ID: u64 = <$client as capnp::traits::HasTypeId>::TYPE_ID;
        }

        impl $calls {
            /// Reads the call `question` of the method with this number. An error is the answer to
            /// a call that makes no sense.
            pub(crate) fn read(
                question: u32,
                method: u16,
                params: capnp::any_pointer::Reader<'_>,
                limits: &$crate::limits::RequestLimits,
            ) -> Result<Self, $crate::interface::Message> {
                match method {
                    $($($number if $is_second(params) => {
                        $crate::interface::read_call(question, params, limits).map(Self::$second)
                    })?)*
                    $($number => {
                        $crate::interface::read_call(question, params, limits).map(Self::$call)
                    })*
                    _ => Err($crate::connection::rpc::no_such_method(question)),
                }
            }

            /// Does the call `question`: the message that answers it. Each method has a future
            /// of its own, so that a frequent one does not take the memory of the largest.
            pub(crate) fn run<'a>(
                self,
                question: u32,
                service: &'a impl $service,
                room: &'a $crate::server::AnswerRoom,
            ) -> futures_util::future::LocalBoxFuture<'a, $crate::interface::Message> {
                // Some interfaces have no call that needs it.
                let _ = room;
                match self {
                    $(Self::$call(call) => pinion_runtime::boxed(|| async move {
                        $(let $room = room;)?
                        let answer = service.$method(call $(, $room)?).await;
                        $crate::interface::write_answer(question, &answer)
                    }),)*
                    $($(Self::$second(call) => pinion_runtime::boxed(|| async move {
                        let answer = service.$second_method(call).await;
                        $crate::interface::write_answer(question, &answer)
                    }),)?)*
                }
            }

            /// The names and the numbers of the methods.
            pub(crate) const METHODS: &[(&str, u16)] = &[$((stringify!($method), $number)),*];
        }

        $(impl $crate::interface::Method<$interface> for $call {
            const NUMBER: u16 = $number;
        })*

        $($(impl $crate::interface::Method<$interface> for $second {
            const NUMBER: u16 = $number;
        })?)*
    };
}

pub(crate) use interface;

/// The refusal of a call that a service does not implement.
pub(crate) fn not_served(method: &str) -> Refusal {
    Refusal::invalid(format!("this store does not serve the call {method}"))
}

#[cfg(test)]
mod tests {
    use crate::calls::admin::AdminCall;
    use crate::calls::link::LinkCall;
    use crate::calls::txn::TxnCall;
    use crate::calls::watch::WatchCall;

    /// Names and numbers of the methods of an interface, as its schema has them.
    fn methods<'s>(schema: &'s str, interface: &str) -> Vec<(&'s str, u16)> {
        let start = schema.find(&format!("interface {interface} {{")).unwrap();
        let body = schema[start..].split("\n}").next().unwrap();
        let declared = body.lines().filter_map(|line| line.strip_prefix("  ")?.split_once(" @"));
        let numbered = declared.filter(|(name, _)| !name.contains(' '));
        numbered
            .map(|(name, rest)| (name, rest.split(' ').next().unwrap().parse().unwrap()))
            .collect()
    }

    #[test]
    fn calls_have_the_numbers_of_the_schema() {
        let admin = methods(include_str!("../schema/admin.capnp"), "Admin");
        let link = methods(include_str!("../schema/link.capnp"), "Link");
        let txn = methods(include_str!("../schema/txn.capnp"), "TxnKv");
        let watch = methods(include_str!("../schema/watch.capnp"), "Watch");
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
