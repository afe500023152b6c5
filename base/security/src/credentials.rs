//! What a process proves about itself, whom it trusts, and both ends of a handshake.
//!
//! The present state is an immutable value that all threads share. A reload replaces it without a
//! lock, and open connections keep the one that they began with.

use crate::stream::{Layer, Reached};
use crate::tls::records::Records;
use crate::tls::{self, HANDSHAKE, ServerConnection, Tls};
use crate::tls_mismatch::TlsMismatch;
use crate::{Authority, Certificate, Digest, Error, Folder, Proof, Secret, Stream, Subject};
use crate::{Kind, ShutOut, gate, simulated};
use arc_swap::ArcSwap;
use futures_util::{AsyncReadExt as _, AsyncWriteExt as _};
use pinion_runtime::net::TcpStream;
use pinion_runtime::time::timeout;
use pinion_types::StoreId;
use rustls::{ClientConfig, ClientConnection};
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How long, and for how many bytes, a refused client is heard out.
const LINGER_MAX: Duration = Duration::from_secs(1);
const LINGER_BYTES_MAX: u64 = 32 << 10;

/// Which connections are made and taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// Only plain ones: there are no certificates.
    #[default]
    Plain,
    /// Both kinds, while a cluster changes to TLS.
    Both,
    /// Only those with TLS.
    Tls,
}

/// Certificates, and perhaps a token. Clones share them. The default has none, and connects without
/// TLS.
#[derive(Clone, Default)]
pub struct Credentials {
    shared: Arc<Shared>,
    token: Option<Secret>,
    routes: bool,
    /// Bytes that each connection begins with.
    preamble: Option<Arc<[u8]>>,
    /// How long each round trip of connecting may take.
    step_max: Option<Duration>,
    name: Option<Arc<str>>,
    is_low_priority: bool,
}

#[derive(Default)]
struct Shared {
    folder: Option<Folder>,
    /// A store's credentials are reloaded by a thread, and a client's before each connection.
    is_store: bool,
    /// The host that a store advertises. Its certificate should be valid for that.
    host: Option<String>,
    /// The store that the certificate must be for, once that is known.
    bound: OnceLock<StoreId>,
    state: ArcSwap<State>,
    /// Only a store knows of any.
    shut_out: ArcSwap<ShutOut>,
    /// Only a store notes any.
    tls_mismatch: TlsMismatch,
    /// It grows with each change of the state.
    generation: AtomicU64,
}

#[derive(Default)]
pub(crate) enum State {
    #[default]
    Plain,
    Tls(Box<Tls>),
    /// A new store that has no certificate yet.
    Pinned(Arc<ClientConfig>),
    Simulated(Option<Subject>, Mode),
}

impl Credentials {
    /// A client's credentials. The folder is read again for each new connection.
    pub fn open(folder: impl Into<PathBuf>) -> Result<Self, Error> {
        let folder = Folder::new(folder);
        let state = State::Tls(Box::new(Tls::load(&folder, folder.files()?, None)?));
        Ok(Self::new(Shared { folder: Some(folder), ..Shared::default() }, state))
    }

    /// A store's credentials. They are plain until the folder has a certificate, and never again
    /// after that. Somebody must call [`Self::reload`] now and then.
    pub fn of_store(folder: Folder) -> Result<Self, Error> {
        Self::of_store_at(folder, None)
    }

    /// Those of a new store, which trusts the authority with this fingerprint.
    pub fn pinned(authority: Digest) -> Self {
        Self::new(Shared::default(), State::Pinned(tls::pinned(authority)))
    }

    /// Gives the simulator's credentials an identity, or none. Nothing is encrypted or proved, and
    /// only other such credentials accept it.
    pub fn simulate(&self, subject: Option<Subject>, mode: Mode) {
        assert!(self.shared.folder.is_none(), "real certificates are not replaced");
        self.replace(State::Simulated(subject, mode));
    }

    /// The same, with a user's token. It is sent only over TLS.
    #[must_use]
    pub fn with_token(self, token: Secret) -> Self {
        Self { token: Some(token), ..self }
    }

    /// The same, with a name for the client's connections in `pinion cluster clients` and in the
    /// stores' logs. It proves nothing, and needs no TLS.
    #[must_use]
    pub fn with_name(self, name: &str) -> Self {
        Self { name: Some(name.into()), ..self }
    }

    /// The same for a client whose calls wait for those of others, or do not. It needs no TLS.
    #[must_use]
    pub fn with_low_priority(self, is_low_priority: bool) -> Self {
        Self { is_low_priority, ..self }
    }

    fn new(shared: Shared, state: State) -> Self {
        shared.state.store(Arc::new(state));
        Self {
            shared: Arc::new(shared),
            token: None,
            routes: false,
            preamble: None,
            step_max: None,
            name: None,
            is_low_priority: false,
        }
    }

    fn replace(&self, state: State) {
        self.shared.state.store(Arc::new(state));
        self.shared.generation.fetch_add(1, Ordering::Release);
        self.shared.tls_mismatch.forget();
    }

    /// Reads the folder again, and returns whether it has changed. It blocks the thread. After an
    /// error the earlier certificates stay in use.
    pub fn reload(&self) -> Result<bool, Error> {
        let Some(folder) = &self.shared.folder else { return Ok(false) };
        if matches!(*self.state(), State::Plain) && !folder.has(Folder::CHAIN) {
            return Ok(false);
        }
        let files = folder.files()?;
        if matches!(&*self.state(), State::Tls(tls) if tls.files == files) {
            return Ok(false);
        }
        let state = State::Tls(Box::new(Tls::load(folder, files, self.shared.host.as_deref())?));
        if self.shared.is_store {
            self.check_is_for_store(&state)?;
            self.setback(&state).map_or(Ok(()), |why| Err(folder.wrong(Folder::CHAIN, why)))?;
        }
        self.replace(state);
        Ok(true)
    }

    /// Why others would refuse a store's next certificate, although they take its present one.
    fn setback(&self, next: &State) -> Option<String> {
        let present = self.state();
        let (ours, theirs) = (&present.subject()?.cluster, &next.subject()?.cluster);
        if ours != theirs {
            return Some(format!(
                "is of the cluster {theirs:?}, and this is {ours:?}: a store takes another name \
                 only when it starts"
            ));
        }
        self.fault_of(next).filter(|_| self.fault_of(&present).is_none())
    }

    fn fault_of(&self, state: &State) -> Option<String> {
        let tls = state.tls()?;
        if self.is_revoked(&tls.own.as_ref()?.key_id) {
            return Some("has a key that was revoked: renew it with --new-key".to_owned());
        }
        tls.chain.as_ref()?.fault(pinion_runtime::wall_clock())
    }

    /// Notes the failure of a connection that this store has made, if certificates are its cause.
    pub(crate) fn note_failure(&self, error: &io::Error) {
        match Error::within(error).filter(|_| self.shared.is_store) {
            Some(refusal @ Error::CertificateRefused { .. }) => {
                self.note_refusal(&refusal.to_string());
            }
            Some(Error::Tls(why)) => {
                self.shared.tls_mismatch.note(why.clone(), false, pinion_runtime::now());
            }
            _ => {}
        }
    }

    pub(crate) fn tls_mismatch(&self) -> &TlsMismatch {
        &self.shared.tls_mismatch
    }

    /// Fails unless the certificate is for this store. Later ones must be too.
    pub fn bind(&self, store: StoreId) -> Result<(), Error> {
        self.shared.bound.get_or_init(|| store);
        match self.mode() {
            Mode::Plain => Ok(()),
            _ => self.check_is_for_store(&self.state()),
        }
    }

    fn check_is_for_store(&self, state: &State) -> Result<(), Error> {
        let (subject, bound) = (state.subject(), self.shared.bound.get());
        let why = match (subject, subject.and_then(Subject::store), bound) {
            (_, Some(id), _) if bound.is_none_or(|bound| *bound == id) => return Ok(()),
            (Some(other), _, Some(id)) => {
                format!("is for {other}, and this is store {id}: see `pinion cert store`")
            }
            (Some(other), ..) => format!("is for {other}, and not for a store"),
            (None, ..) => "is missing".to_owned(),
        };
        let folder = self.shared.folder.clone().unwrap_or_else(|| Folder::new(""));
        Err(folder.wrong(Folder::CHAIN, why))
    }

    pub(crate) fn state(&self) -> Arc<State> {
        self.shared.state.load_full()
    }

    /// Returns whether any of these is new.
    pub(crate) fn shut_out(&self, more: &ShutOut) -> bool {
        let all = self.shared.shut_out.load().with(more);
        all.map(|all| self.shared.shut_out.store(Arc::new(all))).is_some()
    }

    pub(crate) fn all_shut_out(&self) -> Arc<ShutOut> {
        self.shared.shut_out.load_full()
    }

    pub(crate) fn is_revoked(&self, key_id: &Digest) -> bool {
        self.shared.shut_out.load().keys.contains(key_id)
    }

    pub(crate) fn generation(&self) -> u64 {
        self.shared.generation.load(Ordering::Acquire)
    }

    /// Which connections are made and taken now.
    pub fn mode(&self) -> Mode {
        self.state().mode()
    }

    /// The own certificate.
    pub fn certificate(&self) -> Option<Certificate> {
        self.state().tls()?.own.clone()
    }

    /// The authorities that are trusted.
    pub fn authorities(&self) -> Vec<Certificate> {
        self.state().tls().map_or_default(|tls| tls.authorities.clone())
    }

    /// The authority, if this is a store that has its key.
    pub fn signer(&self) -> Option<Arc<Authority>> {
        self.state().tls()?.signer.clone()
    }

    /// The token to log in with: the given one, or else that of the folder.
    pub fn token(&self) -> Option<Secret> {
        let of_folder = || self.state().tls()?.token.clone().filter(|_| !self.shared.is_store);
        self.token.clone().or_else(of_folder)
    }

    /// Whether they are a user's, whose rights only a secure store can tell.
    pub fn is_of_user(&self) -> bool {
        self.token().is_some() || self.state().subject().is_some_and(|own| own.kind == Kind::Client)
    }

    /// Connects to a store. [`Error::within`] finds the failures of TLS.
    pub async fn connect(&self, address: SocketAddr) -> io::Result<Stream> {
        // A folder that is being changed may be wrong for a moment.
        if !self.shared.is_store
            && let Err(error) = self.reload()
        {
            log::warn!("the earlier certificates stay in use: {error}");
        }
        let (socket, state) = (self.dial(address).await?, self.state());
        if state.mode() == Mode::Plain {
            return Ok(Stream::plain(socket, None));
        }
        let error = match self.step(1, Box::pin(state.begin(socket, address, self))).await? {
            Ok(stream) => return Ok(stream),
            Err(error) => error,
        };
        self.note_failure(&error);
        // A store without TLS closes the connection, and its answer may be lost with it.
        let may_be_plain = matches!(Error::within(&error), Some(Error::NoTls))
            || matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset);
        match may_be_plain && state.mode() == Mode::Both {
            true => Ok(Stream::plain(self.dial(address).await?, None)),
            false => Err(error),
        }
    }

    async fn dial(&self, address: SocketAddr) -> io::Result<TcpStream> {
        let mut socket = self.step(1, TcpStream::connect(address)).await??;
        if let Some(preamble) = &self.preamble {
            socket.write_all(preamble).await?;
            socket.flush().await?;
        }
        Ok(socket)
    }

    /// Takes a connection of either kind. The caller must bound the time, and must ask the
    /// [`Gate`](crate::Gate) what the proof is worth.
    pub async fn accept(&self, mut socket: TcpStream) -> io::Result<(Stream, Proof)> {
        if self.mode() == Mode::Plain {
            return Ok((Stream::plain(socket, None), Proof::PLAIN));
        }
        let first = first_byte(&mut socket).await?;
        if first != HANDSHAKE {
            return Ok((Stream::plain(socket, Some(first)), Proof::PLAIN));
        }
        if let State::Simulated(own, _) = &*self.state() {
            let other = simulated::hear(&mut socket, first).await?;
            simulated::greet(&mut socket, own.as_ref(), None).await?;
            return Ok((Stream::plain(socket, None), gate::simulated_proof(other)));
        }
        let mut records = Box::new(Records::new(self.server()?.into(), vec![first]));
        if let Err(error) = poll_fn(|context| records.poll_handshake(&mut socket, context)).await {
            drop(timeout(LINGER_MAX, Box::pin(linger(socket))).await);
            return Err(error);
        }
        let proof = Proof::of(&records.tls)?;
        Ok((Stream { socket, layer: Layer::Tls(records), store: None }, proof))
    }

    /// The serving end of a TLS connection, for a socket that is not of the runtime.
    pub fn server(&self) -> Result<ServerConnection, Error> {
        let config = self.state().tls().and_then(|tls| tls.server.clone()).ok_or(Error::NoTls)?;
        ServerConnection::new(config).map_err(|error| tls::explain(&error, "client"))
    }
}

#[doc(hidden)]
impl Credentials {
    /// The same for a store that advertises this host.
    pub fn of_store_at(folder: Folder, host: Option<String>) -> Result<Self, Error> {
        let shared = Shared { folder: Some(folder), is_store: true, host, ..Shared::default() };
        let credentials = Self::new(shared, State::Plain);
        credentials.reload().map(|_| credentials)
    }

    /// The name, and whether the priority is low. `None` if a store need not be told.
    pub fn description(&self) -> Option<(&str, bool)> {
        let name = self.name.as_deref().unwrap_or_default();
        (self.is_low_priority || !name.is_empty()).then_some((name, self.is_low_priority))
    }

    /// The same for a client that chooses a core by its port, and wants to stay there.
    #[must_use]
    pub fn routing(self) -> Self {
        Self { routes: true, ..self }
    }

    /// The same for connections through a relay, which takes these bytes and passes on the rest.
    #[must_use]
    pub fn with_preamble(self, preamble: &[u8]) -> Self {
        Self { preamble: Some(preamble.into()), ..self }
    }

    /// The same with a limit on each round trip of connecting. A limit on their sum would
    /// either fail over a long distance, or wait long for a store that is silent.
    #[must_use]
    pub fn with_step_max(self, step_max: Duration) -> Self {
        Self { step_max: Some(step_max), ..self }
    }

    /// Waits for a step of connecting, which may take as long as so many round trips.
    pub async fn step<T>(&self, trips: u32, step: impl Future<Output = T>) -> io::Result<T> {
        let step = std::pin::pin!(step);
        let Some(time) = self.step_max.map(|each| each * trips) else { return Ok(step.await) };
        let late = || io::Error::new(ErrorKind::TimedOut, format!("no answer within {time:?}"));
        timeout(time, step).await.ok_or_else(late)
    }

    /// What the first message of a connection carries: see [`opening`](crate::opening).
    pub fn mark(&self) -> Option<&'static [u8]> {
        self.routes.then_some(crate::opening::ROUTES)
    }

    /// Why others must refuse the own certificate now, as the rest of a sentence about it.
    pub fn fault(&self) -> Option<String> {
        self.fault_of(&self.state())
    }

    /// Notes that a store refuses this store's certificate after the handshake, as it does a
    /// revoked one. A client's credentials ignore it.
    pub fn note_refusal(&self, why: &str) {
        if self.shared.is_store {
            self.shared.tls_mismatch.note(why.to_owned(), true, pinion_runtime::now());
        }
    }

    /// When the first authority above the own certificate expires, intermediates among them.
    pub fn authority_expires(&self) -> Option<Duration> {
        self.state().tls()?.chain.as_ref()?.authority_expires()
    }
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("folder", &self.shared.folder).finish_non_exhaustive()
    }
}

/// Closes a socket after the other end. With unread bytes it would reset the connection, which
/// could overtake the alert that says why the handshake has failed.
async fn linger(mut socket: TcpStream) -> io::Result<u64> {
    socket.close().await?;
    futures_util::io::copy(socket.take(LINGER_BYTES_MAX), &mut futures_util::io::sink()).await
}

async fn first_byte(socket: &mut TcpStream) -> io::Result<u8> {
    let mut first = [0];
    socket.read_exact(&mut first).await.map(|()| first[0])
}

impl State {
    pub(crate) fn tls(&self) -> Option<&Tls> {
        if let Self::Tls(tls) = self { Some(tls) } else { None }
    }

    pub(crate) fn mode(&self) -> Mode {
        match self {
            Self::Plain => Mode::Plain,
            Self::Tls(tls) if tls.files.allows_plain => Mode::Both,
            Self::Tls(_) | Self::Pinned(_) => Mode::Tls,
            Self::Simulated(_, mode) => *mode,
        }
    }

    pub(crate) fn subject(&self) -> Option<&Subject> {
        match self {
            Self::Tls(tls) => tls.own.as_ref()?.subject.as_ref(),
            Self::Simulated(subject, _) => subject.as_ref(),
            Self::Plain | Self::Pinned(_) => None,
        }
    }

    /// The client's part of a handshake.
    async fn begin(
        &self,
        mut socket: TcpStream,
        address: SocketAddr,
        by: &Credentials,
    ) -> io::Result<Stream> {
        let reached = |key_id, subject| Box::new(Reached { subject, key_id, by: by.clone() });
        let config = match self {
            Self::Plain => return Ok(Stream::plain(socket, None)),
            Self::Tls(tls) => tls.client.clone(),
            Self::Pinned(config) => config.clone(),
            Self::Simulated(own, _) => {
                simulated::greet(&mut socket, own.as_ref(), by.mark()).await?;
                let first = first_byte(&mut socket).await?;
                let store = simulated::hear(&mut socket, first).await?;
                let store = store.map(|subject| reached(simulated::key_id(&subject), subject));
                return Ok(Stream { store, ..Stream::plain(socket, None) });
            }
        };
        let protocols = by.mark().into_iter().map(<[u8]>::to_vec).collect();
        let tls = ClientConnection::new_with_alpn(config, address.ip().into(), protocols);
        let tls = tls.map_err(|error| tls::explain(&error, "store"))?;
        let mut records = Box::new(Records::new(tls.into(), Vec::new()));
        poll_fn(|context| records.poll_handshake(&mut socket, context)).await?;
        let first = records.tls.peer_certificates().and_then(<[_]>::first);
        let first = first.map(Certificate::parse).transpose()?;
        let store = first.and_then(|it| Some(reached(it.key_id, it.subject?)));
        Ok(Stream { socket, layer: Layer::Tls(records), store })
    }
}
