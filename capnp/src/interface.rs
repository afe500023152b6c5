//! How a remote call is declared, and what both ends of a connection make of it.
//!
//! A call is a type that holds its parameters and implements [`Call`]; what it returns implements
//! [`Answer`]. Each interface of the schema has one table of its methods, in a macro such as
//! [`admin_methods`](crate::admin_methods). This crate expands the table to the [`Method`] of each
//! call, by which a client sends it. `pinion-capnp-server` expands it to the trait that a store
//! implements, and to an enum by which a connection reads any of the calls.
//!
//! A row has the method's number, its name, and the type of its call. With `call_context`, the
//! service also gets the context of the call. After `or` stands a second call with the same
//! number, and the function that recognizes its parameters. The braces hold the rule by which a
//! store admits the call. Its keys come in this order, and the server's `serve/admission` defines
//! their values:
//!
//! | key | meaning | default |
//! | --- | --- | --- |
//! | `need` | the right that the caller needs | |
//! | `counted` | the cost for a user's rate limit | `Free` |
//! | `hold` | how long a call of low priority may wait | `Never` |
//! | `cancel` | whether a `Finish` cancels the call | `Never` |
//! | `is_continuing` | whether a session that takes no new work may still call it | `false` |
//! | `audit` | the function that words its audit record; each row of `Admin` must have one | |

pub use crate::convert::DecodeError;

use crate::Refusal;
use crate::connection::rpc;
use crate::limits::RequestLimits;
use capnp::any_pointer;
use capnp::message::{Builder, HeapAllocator};
use capnp::traits::Owned;

/// Words of a message without data of any length.
pub const MESSAGE_WORDS: usize = 64;

/// A message of the RPC protocol that is ready to be sent.
pub type Message = Builder<HeapAllocator>;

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

    /// Writes why a call was refused. `false` if the schema's results have no field for that: the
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
pub fn read_call<C: Call>(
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
pub fn write_answer<A: Answer>(question: u32, answer: &Result<A, Refusal>) -> Message {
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

/// Implements [`Interface`] and [`Method`] for a table of methods, whose types must be in scope.
#[macro_export]
macro_rules! number_methods {
    (
        ($interface:ident, $client:ty)
        $($(#[$doc:meta])*
        @$number:literal $method:ident($call:ident $(, $call_context:ident)?)
        $(or $second_method:ident($second:ident) if $is_second:ident)?
        $({ $($rule:tt)* })?;)*
    ) => {
        impl $crate::interface::Interface for $interface {
            const ID: u64 = <$client as capnp::traits::HasTypeId>::TYPE_ID;
        }

        $(impl $crate::interface::Method<$interface> for $call {
            const NUMBER: u16 = $number;
        })*

        $($(impl $crate::interface::Method<$interface> for $second {
            const NUMBER: u16 = $number;
        })?)*
    };
}
