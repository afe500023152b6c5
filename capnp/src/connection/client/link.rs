//! The asking end of a link: one connection to one core of another store. It retries nothing.

use super::connection::{self, Pending, Response, Shared, Target, read_capability};
use super::identity::{check_store, proved_store};
use super::{ClientError, answer, capability};
use crate::calls::hello::{LinkHello, write_hello};
use crate::connection::methods::{PINION, PINION_LINK};
use crate::convert::refusal::read_error;
use crate::generated::pinion_capnp::pinion::link_answer;
use crate::interface::{Interface, MESSAGE_WORDS, Method};
use capnp_rpc::rpc_capnp::payload;
use futures_util::io::{AsyncRead, AsyncWrite};
use pinion_runtime::net::TcpStream;
use pinion_runtime::spawn;
use pinion_security::Credentials;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::rc::Rc;

/// A connection to another store. Clones share it. It is closed at once, whatever is under way,
/// when the last one is dropped: the other end may be gone without a word, and then what is left to
/// send would never be taken.
///
/// `I` is the interface `Link`, which only `pinion-capnp-server` knows.
#[derive(Clone)]
pub struct LinkConnection<I> {
    shared: Rc<Open>,
    link: u32,
    formats: u64,
    interface: PhantomData<I>,
}

struct Open(Rc<Shared>);

impl Drop for Open {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl<I: Interface> LinkConnection<I> {
    /// Connects to a core of the store that the hello names. The store may refuse, as data.
    pub async fn connect(address: SocketAddr, hello: &LinkHello) -> Result<Self, ClientError> {
        Self::over(TcpStream::connect(address).await?, hello).await
    }

    /// The same with credentials. The other end must have the certificate of that store.
    pub async fn connect_with(
        address: SocketAddr,
        hello: &LinkHello,
        credentials: &Credentials,
    ) -> Result<Self, ClientError> {
        let stream = credentials.connect(address).await?;
        check_store(proved_store(&stream), hello.to)?;
        Self::over(stream, hello).await
    }

    /// Speaks to a store over a stream that is connected already.
    pub async fn over(
        stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
        hello: &LinkHello,
    ) -> Result<Self, ClientError> {
        let shared = Rc::new(Open(Rc::default()));
        spawn(connection::drive(stream, shared.0.clone()));
        let pinion =
            capability(shared.0.bootstrap(Some(pinion_security::opening::ROUTES))?.await?)?;
        let words = MESSAGE_WORDS
            + hello.addresses.iter().map(|address| 2 + address.len() / 8).sum::<usize>();
        let target = Target { interface: PINION, method: PINION_LINK, read: read_link };
        let pending = shared.0.call(pinion, target, words, |params| {
            write_hello(params.init_as(), hello);
        })?;
        let (link, formats) = answer(pending.await?)?;
        Ok(Self { shared, link, formats, interface: PhantomData })
    }

    /// The formats that the other store had recorded when the connection was opened.
    pub fn formats(&self) -> u64 {
        self.formats
    }

    /// Makes a call of the interface `Link`.
    pub async fn ask<C: Method<I>>(&self, call: &C) -> Result<C::Answer, ClientError> {
        answer(self.begin(call)?.await?)
    }

    /// Sends a call off.
    pub fn begin<C: Method<I>>(&self, call: &C) -> Result<Pending, ClientError> {
        super::begin(&self.shared.0, self.link, call)
    }

    /// Ends the connection at once, and every call that is under way.
    pub fn abort(&self) {
        self.shared.0.abort();
    }

    /// Whether there is a clone.
    pub fn is_shared(&self) -> bool {
        Rc::strong_count(&self.shared) > 1
    }

    /// Whether the connection is over.
    pub fn is_closed(&self) -> bool {
        self.shared.0.is_closed()
    }
}

/// Reads the link, or why there is none.
fn read_link(method: u16, payload: payload::Reader<'_>) -> Result<Response, ClientError> {
    let results = payload.get_content().get_as::<link_answer::Reader<'_>>()?;
    match results.which()? {
        link_answer::Link(_) => {
            let link = capability(read_capability(method, payload)?)?;
            Ok(Response::Answer(Box::new((link, results.get_formats()))))
        }
        link_answer::Error(error) => Err(read_error(error?)?.into()),
    }
}
