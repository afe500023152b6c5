//! The calls that list and close the connections of a store.

use super::schema;
use crate::Refusal;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{DecodeError, check_length, list_length, text};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::key::Escaped;
use pinion_types::text::is_printable;
use pinion_types::{CoreId, StoreId};
use schema::clients_request::Order;
use schema::{clients_answer, clients_request};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Connections of one answer.
const CLIENTS_MAX: usize = 50_000;
/// Bytes of a client's name.
const NAME_BYTES_MAX: usize = 64;
/// A call adds as much to a connection's load as so many bytes do.
const CALL_BYTES: u64 = 1024;
/// Words of a connection in an answer, with texts of usual lengths.
const CLIENT_WORDS: usize = 29;

/// What connections are sorted by. The largest comes first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "admin.capnp describes the orders")]
pub enum ClientOrder {
    #[default]
    Load,
    Calls,
    Bytes,
    Memory,
    InFlight,
    Age,
}

/// Asks a store for the connections that match all fields that are set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListClients {
    /// The core and the number of one connection.
    pub connection: Option<(CoreId, u64)>,
    /// The name of the user.
    pub user: String,
    /// The name that the client has given.
    pub name: String,
    /// The port 0 stands for any port.
    pub address: Option<SocketAddr>,
    /// Whether the connections of stores count.
    pub with_stores: bool,
    /// Whether closed connections count.
    pub with_closed: bool,
    /// The order of the answer.
    pub order: ClientOrder,
    /// 0 is no limit.
    pub limit: u32,
}

/// Closes the connections that match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CloseClients(pub ListClients);

/// The answer to [`ListClients`] and [`CloseClients`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClientList {
    /// The connections, up to the limit.
    pub clients: Vec<ClientInfo>,
    /// How many connections match, with those beyond the limit.
    pub matches: u64,
    /// The cores that have not answered.
    pub silent_cores: Vec<CoreId>,
}

/// A connection. Its texts are printable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "admin.capnp describes the fields")]
pub struct ClientInfo {
    /// The store that serves the connection. It is not sent, so the asking end sets it.
    pub store: StoreId,
    pub core: CoreId,
    pub number: u64,
    pub address: String,
    pub user: String,
    pub name: String,
    pub from_store: Option<StoreId>,
    pub age: Duration,
    pub idle: Duration,
    pub calls_in_flight: u64,
    pub memory_bytes: u64,
    pub calls_per_second: u64,
    pub bytes_per_second: u64,
    pub calls: u64,
    pub bytes: u64,
    pub is_low_priority: bool,
    pub calls_delayed: u64,
    pub calls_refused: u64,
    pub closed_connections: u64,
}

/// The beginning of a name, with `\xNN` for each byte that is not part of a printable character.
/// Applying it again changes nothing.
pub fn client_name(bytes: &[u8]) -> String {
    let mut name = String::new();
    let mut rest = &bytes[..bytes.len().min(2 * NAME_BYTES_MAX)];
    while let Some(chunk) = rest.utf8_chunks().next() {
        let first = chunk.valid().chars().next();
        let (taken, later) = rest.split_at(first.map_or(1, char::len_utf8));
        let before = name.len();
        match first.filter(|it| is_printable(*it)) {
            Some(character) => name.push(character),
            None => name += &Escaped(taken).to_string(),
        }
        if name.len() > NAME_BYTES_MAX {
            name.truncate(before);
            break;
        }
        rest = later;
    }
    name
}

/// The same for a text of a message. Most need no change.
fn read_name(reader: capnp::Result<capnp::text::Reader<'_>>) -> capnp::Result<String> {
    let reader = reader?;
    let is_plain = reader.as_bytes().iter().all(|byte| (b' '..=b'~').contains(byte));
    Ok(match is_plain && reader.len() <= NAME_BYTES_MAX {
        true => text(reader),
        false => client_name(reader.as_bytes()),
    })
}

impl ListClients {
    /// Reads an IP address with or without a port.
    pub fn parse_address(text: &str) -> Result<SocketAddr, Refusal> {
        let any_port = |_| text.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, 0));
        let address = text.parse().or_else(any_port).map_err(|_| {
            Refusal::invalid("expected an IP address with or without a port, such as 10.0.0.7")
        })?;
        Ok(SocketAddr::new(address.ip().to_canonical(), address.port()))
    }

    /// Whether the request names a connection, a user, a name or an address.
    fn is_selective(&self) -> bool {
        self.connection.is_some()
            || self.address.is_some()
            || !self.user.is_empty()
            || !self.name.is_empty()
    }

    /// The rows of the answer at most.
    pub fn rows_max(&self) -> usize {
        if self.limit == 0 { CLIENTS_MAX } else { CLIENTS_MAX.min(self.limit as usize) }
    }

    /// Whether a connection passes the filters.
    pub fn matches(&self, address: Option<SocketAddr>, user: &str, name: &str) -> bool {
        let is_at = |wanted: SocketAddr| {
            address.is_some_and(|it| it == wanted || (it.ip(), 0) == (wanted.ip(), wanted.port()))
        };
        self.address.is_none_or(is_at)
            && (self.user.is_empty() || self.user == user)
            && (self.name.is_empty() || self.name == name)
    }
}

/// For the audit log.
impl fmt::Display for CloseClients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ListClients { connection, user, name, address, .. } = &self.0;
        f.write_str("CloseClients")?;
        if let Some((core, number)) = connection {
            write!(f, " connection {core}-{number:x}")?;
        }
        if let Some(address) = address {
            write!(f, " address {address}")?;
        }
        for (field, text) in [("user", user), ("name", name)] {
            if !text.is_empty() {
                write!(f, " {field} {text:?}")?;
            }
        }
        Ok(())
    }
}

impl ClientInfo {
    /// The id by which an operator names the connection.
    pub fn id(&self) -> String {
        format!("{}-{}-{:x}", self.store, self.core, self.number)
    }

    /// The store, the core and the number of an id.
    pub fn parse_id(id: &str) -> Option<(StoreId, CoreId, u64)> {
        let (store, rest) = id.split_once('-')?;
        let (core, number) = rest.split_once('-')?;
        let number = u64::from_str_radix(number, 16).ok().filter(|number| *number != 0)?;
        Some((StoreId(store.parse().ok()?), CoreId(core.parse().ok()?), number))
    }

    /// Clients come before stores, whose connections carry the load of many clients.
    pub fn rank(&self, order: ClientOrder) -> (bool, u64, u64) {
        let load = self.calls_per_second.saturating_mul(CALL_BYTES);
        let figure = match order {
            ClientOrder::Load => load.saturating_add(self.bytes_per_second),
            ClientOrder::Calls => self.calls_per_second,
            ClientOrder::Bytes => self.bytes_per_second,
            ClientOrder::Memory => self.memory_bytes,
            ClientOrder::InFlight => self.calls_in_flight,
            ClientOrder::Age => millis(self.age),
        };
        (self.from_store.is_none(), figure, self.calls_in_flight)
    }
}

impl ClientList {
    /// Adds the connections of another core or store.
    pub fn add(&mut self, mut other: Self) {
        self.clients.append(&mut other.clients);
        self.matches = self.matches.saturating_add(other.matches);
    }

    /// Puts the connections in the request's order, and keeps as many as it asks for.
    pub fn sort_and_cut(&mut self, request: &ListClients) {
        self.clients.cold_sort_by_key(|client| std::cmp::Reverse(client.rank(request.order)));
        self.clients.truncate(request.rows_max());
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

const ORDERS: [(ClientOrder, Order); 6] = [
    (ClientOrder::Load, Order::Load),
    (ClientOrder::Calls, Order::Calls),
    (ClientOrder::Bytes, Order::Bytes),
    (ClientOrder::Memory, Order::Memory),
    (ClientOrder::InFlight, Order::InFlight),
    (ClientOrder::Age, Order::Age),
];

impl Call for ListClients {
    type Params = clients_request::Owned;
    type Answer = ClientList;

    fn write(&self, mut params: clients_request::Builder<'_>) {
        let (core, number) = self.connection.unwrap_or_default();
        params.set_core(core.0);
        params.set_number(number);
        params.set_user(self.user.as_str());
        params.set_name(self.name.as_str());
        if let Some(address) = self.address {
            params.set_address(address.to_string().as_str());
        }
        params.set_with_stores(self.with_stores);
        params.set_with_closed(self.with_closed);
        params.set_order(ORDERS[self.order as usize].1);
        params.set_limit(self.limit);
    }

    fn read(params: clients_request::Reader<'_>, _: &RequestLimits) -> Result<Self, DecodeError> {
        let (number, address) = (params.get_number(), read_name(params.get_address())?);
        let order = ORDERS.iter().find(|(_, order)| params.get_order() == Ok(*order));
        Ok(Self {
            connection: (number != 0).then_some((CoreId(params.get_core()), number)),
            user: read_name(params.get_user())?,
            name: read_name(params.get_name())?,
            address: (!address.is_empty()).then(|| Self::parse_address(&address)).transpose()?,
            with_stores: params.get_with_stores(),
            with_closed: params.get_with_closed(),
            order: order.ok_or_else(|| Refusal::invalid("this store does not know the order"))?.0,
            limit: params.get_limit(),
        })
    }
}

impl Call for CloseClients {
    type Params = clients_request::Owned;
    type Answer = ClientList;

    fn write(&self, params: clients_request::Builder<'_>) {
        self.0.write(params);
    }

    fn read(
        params: clients_request::Reader<'_>,
        limits: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let request = ListClients::read(params, limits)?;
        if !request.is_selective() {
            return Err(Refusal::invalid("name a connection, a user, a name or an address").into());
        }
        Ok(Self(request))
    }
}

impl Answer for ClientList {
    type Results = clients_answer::Owned;

    fn write(&self, results: clients_answer::Builder<'_>) {
        let mut list = results.init_list();
        list.set_matches(self.matches);
        let mut cores = list.reborrow().init_silent_cores(list_length(self.silent_cores.len()));
        for (index, core) in (0..).zip(&self.silent_cores) {
            cores.set(index, core.0);
        }
        let mut clients = list.init_clients(list_length(self.clients.len()));
        for (index, client) in (0..).zip(&self.clients) {
            write_client(clients.reborrow().get(index), client);
        }
    }

    fn write_refusal(refusal: &Refusal, results: clients_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(results: clients_answer::Reader<'_>) -> Result<Result<Self, Refusal>, DecodeError> {
        let list = match results.which()? {
            clients_answer::List(list) => list,
            clients_answer::Error(error) => return Ok(Err(read_error(error?)?)),
        };
        let (entries, cores) = (list.get_clients()?, list.get_silent_cores()?);
        check_length("the number of connections", entries.len(), list_length(CLIENTS_MAX))?;
        check_length("the number of cores", cores.len(), u16::MAX.into())?;
        let mut clients = Vec::new();
        for entry in entries {
            clients.push(read_client(entry)?);
        }
        let silent_cores = cores.iter().map(CoreId).collect();
        Ok(Ok(Self { clients, matches: list.get_matches(), silent_cores }))
    }

    fn words(&self) -> usize {
        self.clients.len() * CLIENT_WORDS
    }
}

fn write_client(mut entry: clients_answer::client::Builder<'_>, client: &ClientInfo) {
    entry.set_core(client.core.0);
    entry.set_number(client.number);
    entry.set_address(client.address.as_str());
    entry.set_user(client.user.as_str());
    entry.set_name(client.name.as_str());
    entry.set_store_id(client.from_store.unwrap_or_default().0);
    entry.set_age_ms(millis(client.age));
    entry.set_idle_ms(millis(client.idle));
    entry.set_calls_in_flight(client.calls_in_flight);
    entry.set_memory_bytes(client.memory_bytes);
    entry.set_calls_per_second(client.calls_per_second);
    entry.set_bytes_per_second(client.bytes_per_second);
    entry.set_calls(client.calls);
    entry.set_bytes(client.bytes);
    entry.set_low_priority(client.is_low_priority);
    entry.set_calls_delayed(client.calls_delayed);
    entry.set_calls_refused(client.calls_refused);
    entry.set_closed_connections(client.closed_connections);
}

fn read_client(entry: clients_answer::client::Reader<'_>) -> capnp::Result<ClientInfo> {
    Ok(ClientInfo {
        store: StoreId(0),
        core: CoreId(entry.get_core()),
        number: entry.get_number(),
        address: read_name(entry.get_address())?,
        user: read_name(entry.get_user())?,
        name: read_name(entry.get_name())?,
        from_store: Some(StoreId(entry.get_store_id())).filter(|store| store.0 != 0),
        age: Duration::from_millis(entry.get_age_ms()),
        idle: Duration::from_millis(entry.get_idle_ms()),
        calls_in_flight: entry.get_calls_in_flight(),
        memory_bytes: entry.get_memory_bytes(),
        calls_per_second: entry.get_calls_per_second(),
        bytes_per_second: entry.get_bytes_per_second(),
        calls: entry.get_calls(),
        bytes: entry.get_bytes(),
        is_low_priority: entry.get_low_priority(),
        calls_delayed: entry.get_calls_delayed(),
        calls_refused: entry.get_calls_refused(),
        closed_connections: entry.get_closed_connections(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_short_and_printable() {
        for kept in ["it's \"Köln\" \\", "東京 🦀", "e\u{301}", "<b>"] {
            assert_eq!(client_name(kept.as_bytes()), kept);
        }
        let hostile = client_name("\x1b[2J\n\u{9b}\u{202e}\u{2028}".as_bytes());
        assert_eq!(hostile, r"\x1b[2J\x0a\xc2\x9b\xe2\x80\xae\xe2\x80\xa8");
        assert_eq!(client_name(b"a\xff\xe2\x80"), r"a\xff\xe2\x80");
        assert_eq!(client_name("東".repeat(9999).as_bytes()), "東".repeat(21));
        let cut = client_name(&[b"x".as_slice(), &[0; 9999]].concat());
        assert_eq!(cut, format!("x{}", r"\x00".repeat(15)));
        assert_eq!(client_name(cut.as_bytes()), cut);
    }

    #[test]
    fn an_address_without_a_port_matches_each_port() {
        let matches = |wanted, address: &str| {
            let wanted = Some(ListClients::parse_address(wanted).unwrap());
            let request = ListClients { address: wanted, ..ListClients::default() };
            request.matches(address.parse().ok(), "", "")
        };
        assert!(matches("10.0.0.7", "10.0.0.7:5") && matches("10.0.0.7:5", "10.0.0.7:5"));
        assert!(matches("::1", "[::1]:5") && matches("::ffff:10.0.0.7", "10.0.0.7:5"));
        assert!(!matches("10.0.0.7", "10.0.0.77:5") && !matches("10.0.0.7:6", "10.0.0.7:5"));
        assert!(ListClients::parse_address("host").is_err());
    }
}
