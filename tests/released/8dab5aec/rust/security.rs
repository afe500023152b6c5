//! The module `pinion_client::security`, without the two functions that name types of rustls.

use super::super::uses::{resolves, returns, some};
use pinion_client::StoreId;
use pinion_client::security::audit::{Audit, Entry, Event};
use pinion_client::security::table::{ADMIN, Change, MONITOR, Token};
use pinion_client::security::tls::HANDSHAKE;
use pinion_client::security::{
    Access, Authority, Barred, CONFIRMED_MAX, Certificate, Credentials, Digest, Error, Folder,
    Gate, JoinToken, Key, Kind, Mode, Prefixes, Proof, Rights, Secret, Session, ShutOut, Stream,
    Subject, Table, utc,
};
use pinion_runtime::Instant;
use pinion_runtime::net::TcpStream;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

type Result<T, E = Error> = std::result::Result<T, E>;

fields! {
    Certificate {
        subject: Option<Subject>, name: String, organization: Option<String>, issuer: String,
        hosts: Vec<String>, begins: Duration, expires: Duration, fingerprint: Digest,
        key_id: Digest,
    }
    Entry { time: Duration, event: Event, who: String, address: Option<SocketAddr>, detail: String }
    Subject { cluster: String, kind: Kind, name: String }
    Table {
        version: u64, roles: BTreeMap<String, Prefixes>, users: BTreeMap<String, BTreeSet<String>>,
        tokens: BTreeMap<Digest, Token>, revoked: BTreeSet<Digest>, last_store: StoreId,
    }
    Token { user: Option<String>, expires: Option<Duration>, spent: Option<(StoreId, Digest)> }
}

enums! {
    Access { Read, Write }
    Kind { Store(StoreId), Admin, Monitor, Client }
    Mode { Plain, Both, Tls }
}

structs! {
    JoinToken { secret: Secret, authority: Digest }
}

variants! {
    Barred { Outdated(String), Refused(String), Unconfirmed }
}

variants! {
    Change {
        None, SetRole(String, Prefixes), RemoveRole(String), SetUser(String, BTreeSet<String>),
        RemoveUser(String),
        AddToken { hash: Digest, user: Option<String>, valid_for: Option<Duration> },
        RemoveToken(u64), Revoke(Digest),
    }
}

variants! {
    Error {
        Io { action: &'static str, path: PathBuf, error: io::Error },
        File { path: PathBuf, why: String }, Invalid(String), Tls(String), NoTls,
    }
}

variants! {
    Event { Login, LoginFailed, Refused, Admin }
}

variants! {
    Rights {
        Anonymous, Unchecked, Admin, Store(StoreId), Removed,
        User { is_monitor: bool, keys: Prefixes },
    }
}

traits! {
    [Debug]
        Credentials, Digest, Secret;
    [Display]
        Digest, Subject;
    [FromStr]
        Digest, JoinToken;
    [Clone + Debug + Default + Eq + Send + Sync]
        Change, Prefixes, Rights, ShutOut, Table, Token;
    [Clone + Debug + Eq + Send + Sync]
        Certificate, Entry, Folder, JoinToken, Subject;
    [Clone + Debug + Eq + std::error::Error + Send + Sync]
        Barred;
    [Clone + Debug + Send + Sync]
        Proof;
    [Clone + Default + Send + Sync]
        Credentials, Gate;
    [Clone + Eq + Send + Sync]
        Secret;
    [Copy + Debug + Default + Eq + Send + Sync]
        Mode;
    [Copy + Debug + Eq + Send + Sync]
        Access, Event, Kind;
    [Copy + Default + Hash + Ord + Send + Sync]
        Digest;
    [Debug + std::error::Error + Send + Sync]
        Error;
    [Send + Sync]
        Audit, Authority, Key;
}

functions! { returns, Audit {
    record(&Audit, Event, &str, Option<SocketAddr>, &str) -> ();
    entries(&Audit) -> &flume::Receiver<Entry>;
    take_dropped(&Audit, Event) -> u64;
}}

functions! { returns, Authority {
    generate(Option<&str>, Duration) -> Result<Authority>;
    certificate(&Authority) -> &Certificate;
    sign(&Authority, &Subject, &[u8], &[String], Duration) -> Result<Certificate>;
}}

functions! { returns, Certificate {
    all_of(&[u8]) -> Result<Vec<Certificate>>;
    pem(&Certificate) -> String;
    owner(&Certificate) -> Result<&Subject>;
}}

functions! { resolves, Credentials {
    connect(&Credentials, SocketAddr) -> io::Result<Stream>;
    accept(&Credentials, TcpStream) -> io::Result<(Stream, Proof)>;
}}

functions! { returns, Credentials {
    open(&Path) -> Result<Credentials>;
    of_store(Folder) -> Result<Credentials>;
    pinned(Digest) -> Credentials;
    simulate(&Credentials, Option<Subject>, Mode) -> ();
    with_token(Credentials, Secret) -> Credentials;
    reload(&Credentials) -> Result<bool>;
    bind(&Credentials, StoreId) -> Result<()>;
    mode(&Credentials) -> Mode;
    certificate(&Credentials) -> Option<Certificate>;
    authorities(&Credentials) -> Vec<Certificate>;
    signer(&Credentials) -> Option<Arc<Authority>>;
    token(&Credentials) -> Option<Secret>;
    is_of_user(&Credentials) -> bool;
}}

functions! { returns, Digest {
    of(&[u8]) -> Digest;
    id(&Digest) -> u64;
}}

functions! { returns, Error {
    within(&io::Error) -> Option<&Error>;
}}

functions! { returns, Event {
    name(Event) -> &'static str;
}}

functions! { returns, Folder {
    new(&Path) -> Folder;
    path(&Folder) -> &Path;
    has(&Folder, &str) -> bool;
    certificates(&Folder, &str) -> Result<Vec<Certificate>>;
    authority(&Folder) -> Result<Authority>;
    own_key(&Folder) -> Result<Key>;
    write_key(&Folder, &Key) -> Result<()>;
    write_certificates(&Folder, &str, &[Certificate]) -> Result<()>;
    write_authority_key(&Folder, &Authority) -> Result<()>;
    write(&Folder, &str, Vec<u8>) -> Result<()>;
    read(&Folder, &str) -> Result<Option<Vec<u8>>>;
}}

functions! { returns, Gate {
    new(Credentials, bool) -> Gate;
    credentials(&Gate) -> &Credentials;
    is_exposed(&Gate) -> bool;
    audit(&Gate) -> &Audit;
    table(&Gate) -> Arc<Table>;
    plain_connections(&Gate) -> u64;
    confirm(&Gate, Option<Table>, Instant) -> ();
    shut_out(&Gate, &ShutOut) -> ();
    all_shut_out(&Gate) -> Arc<ShutOut>;
    judge(&Gate, &Proof) -> Result<(String, Rights), Barred>;
    is_confirmed(&Gate) -> bool;
    judge_by_last_copy(&Gate, &Proof) -> Result<(String, Rights), Barred>;
}}

functions! { returns, JoinToken {
    generate(Digest) -> JoinToken;
}}

functions! { returns, Key {
    generate() -> Result<Key>;
    public(&Key) -> Vec<u8>;
}}

functions! { returns, Prefixes {
    new(Vec<Vec<u8>>, Vec<Vec<u8>>) -> Prefixes;
    list(&Prefixes, Access) -> &[Vec<u8>];
    has_key(&Prefixes, Access, &[u8]) -> bool;
    has_range(&Prefixes, Access, &[u8], &[u8]) -> bool;
    end_of(&[u8]) -> Option<Vec<u8>>;
}}

functions! { returns, Proof {
    with_token(&Proof, &Secret) -> Proof;
    is_plain(&Proof) -> bool;
    describe(&Proof) -> String;
}}

functions! { returns, Rights {
    has_all_keys(&Rights) -> bool;
    is_monitor(&Rights) -> bool;
    prefixes(&Rights) -> Option<&Prefixes>;
    has_any(&Rights, Access) -> bool;
    include(&Rights, &Rights) -> bool;
}}

functions! { returns, Secret {
    generate() -> Secret;
    new(&str) -> Secret;
    reveal(&Secret) -> &str;
    hash(&Secret) -> Digest;
}}

functions! { returns, Session {
    open(&Gate, Proof, Option<SocketAddr>) -> Result<Session, Barred>;
    log_in(&mut Session, &Secret) -> Result<(), Barred>;
    review(&mut Session, Instant) -> ();
    ending_since(&Session) -> Option<Instant>;
    who(&Session) -> &str;
    rights(&Session) -> &Rc<Rights>;
    record(&Session, Event, &str) -> ();
}}

functions! { returns, ShutOut {
    of_stores(Vec<StoreId>) -> ShutOut;
}}

functions! { returns, Stream {
    store(&Stream) -> Option<&Subject>;
}}

functions! { returns, Subject {
    new(&str, Kind, &str) -> Result<Subject>;
    store(&Subject) -> Option<StoreId>;
}}

functions! { returns, Table {
    rights_of(&Table, &str) -> Option<Rights>;
    changed(&Table, &Change, Duration) -> Result<Table>;
    spend(&mut Table, (Digest, Digest), StoreId, Duration) -> Result<StoreId>;
    without_hashes(Table) -> Table;
    byte_len(&Table) -> usize;
}}

functions! { returns, Token {
    is_expired(&Token, Duration) -> bool;
}}

const _: [Event; 4] = Event::ALL;
const _: Duration = Authority::VALID_FOR;
const _: Duration = Authority::SIGNS_FOR;
const _: &str = Folder::AUTHORITIES;
const _: &str = Folder::AUTHORITY_KEY;
const _: &str = Folder::CHAIN;
const _: &str = Folder::KEY;
const _: &str = Folder::TOKEN;
const _: &str = Folder::ALLOW_PLAIN;
const _: Duration = CONFIRMED_MAX;
const _: Proof = Proof::PLAIN;
const _: Proof = Proof::NONE;
const _: &str = ADMIN;
const _: &str = MONITOR;
const _: u8 = HANDSHAKE;
const _: Digest = Digest([0_u8; 32]);
const _: fn(Duration) -> String = utc;
