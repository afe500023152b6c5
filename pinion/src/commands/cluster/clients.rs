//! `clients`: lists and closes the connections of all stores.

use super::{ClusterContext, uptime, warn};
use crate::cli::clients::{ClientFilter, ClientSort, ClientsArguments, ClientsChange};
use crate::cli::cluster::ClusterOutput;
use crate::commands::listing::{self, Listing};
use crate::commands::top::tables::bytes;
use anyhow::{bail, ensure};
use futures_util::future::join_all;
use pinion_capnp::admin::{ClientList, ClientOrder, ListClients};
use pinion_client::{Error, StoreId};
use pinion_console::failure::Failure;
use pinion_console::table::Table;
use pinion_console::text::is_terminal;
use pinion_console::{exit, printer};
use pinion_store::view::model::Client;
use pinion_types::CoreId;
use std::process::ExitCode;
use std::time::Duration;

/// Rows of a table on a terminal, unless the user asks for another number.
const ROWS_DEFAULT: u32 = 40;

impl ClusterContext {
    pub(super) async fn clients(&self, arguments: &ClientsArguments) -> anyhow::Result<ExitCode> {
        if let Some(ClientsChange::Close { id, filter }) = &arguments.change {
            return self.close_clients(*id, filter).await.map(|()| ExitCode::SUCCESS);
        }
        let mut request = request_of(&arguments.filter);
        let is_cut = self.output == ClusterOutput::Table && is_terminal();
        request.limit = arguments.limit.unwrap_or(if is_cut { ROWS_DEFAULT } else { 0 });
        request.with_stores = arguments.with_stores;
        request.with_closed = true;
        request.order = match arguments.sort {
            ClientSort::Load => ClientOrder::Load,
            ClientSort::Calls => ClientOrder::Calls,
            ClientSort::Bytes => ClientOrder::Bytes,
            ClientSort::Memory => ClientOrder::Memory,
            ClientSort::InFlight => ClientOrder::InFlight,
            ClientSort::Age => ClientOrder::Age,
        };
        let store = arguments.filter.store.map(StoreId);
        let Listing { found: list, mut is_complete } =
            self.ask_for_clients(store, &request, false).await?;
        let (shown, matches) = (list.clients.len() as u64, list.matches);
        self.print_clients(list)?;
        if shown < matches && request.limit == 0 {
            warn(&format!("these are {shown} of {matches} connections: use a filter for others"));
            is_complete = false;
        } else if shown < matches && arguments.limit.is_none() {
            warn(&format!("these are {shown} of {matches} connections: --limit 0 prints all"));
        }
        Ok(listing::status(is_complete))
    }

    async fn close_clients(
        &self,
        id: Option<(StoreId, CoreId, u64)>,
        filter: &ClientFilter,
    ) -> anyhow::Result<()> {
        let mut request = request_of(filter);
        request.connection = id.map(|(_, core, number)| (core, number));
        let store = id.map(|(store, ..)| store).or(filter.store.map(StoreId));
        let Listing { found: list, is_complete } =
            self.ask_for_clients(store, &request, !self.dry_run).await?;
        let count = list.matches;
        if count > 0 {
            self.print_clients(list)?;
        }
        if count > 0 && self.output == ClusterOutput::Table {
            let verb = if self.dry_run { "would close" } else { "closed" };
            let noun = if count == 1 { "connection" } else { "connections" };
            printer::line(format!("{verb} {count} {noun}").as_bytes())?;
        }
        ensure!(is_complete, "the stores or cores above may still have such connections");
        if count == 0 {
            return Err(Failure::new(exit::NOT_FOUND, "no open connection matches").into());
        }
        Ok(())
    }

    /// Asks one store or all, and warns of the stores and cores that do not answer.
    async fn ask_for_clients(
        &self,
        only: Option<StoreId>,
        request: &ListClients,
        closes: bool,
    ) -> anyhow::Result<Listing<ClientList>> {
        self.cluster.check_is_monitor()?;
        let records = self.cluster.stores().await?.into_iter();
        let present = records.filter(|record| !record.addresses.is_empty()).map(|record| record.id);
        let stores: Vec<_> = present.filter(|id| only.is_none_or(|only| only == *id)).collect();
        if let (Some(store), []) = (only, &stores[..]) {
            bail!("the cluster has no store {store}");
        }
        let ask = |store: &StoreId| self.cluster.store_clients(*store, request, closes);
        let mut answers = Listing { found: ClientList::default(), is_complete: true };
        let mut has_answer = false;
        for (store, answer) in stores.iter().zip(join_all(stores.iter().map(ask)).await) {
            answers.is_complete &= answer.as_ref().is_ok_and(|list| list.silent_cores.is_empty());
            let missing =
                |why: &str| warn(&format!("the clients of store {store} are missing: {why}"));
            match answer {
                Ok(list) => {
                    for core in &list.silent_cores {
                        warn(&format!("core {core} of store {store} does not answer"));
                    }
                    answers.found.add(list);
                    has_answer = true;
                }
                Err(error @ Error::Denied(_)) => return Err(error.into()),
                Err(error) => missing(&error.to_string()),
            }
        }
        ensure!(has_answer || closes, "no store has listed its clients");
        answers.found.sort_and_cut(request);
        Ok(answers)
    }

    fn print_clients(&self, list: ClientList) -> anyhow::Result<()> {
        let clients = list.clients.into_iter().map(Client::of);
        let mut text = Vec::new();
        match self.output {
            ClusterOutput::Table => text = table(clients).into_bytes(),
            ClusterOutput::Json => {
                for client in clients {
                    client.write_json(&mut text)?;
                }
            }
        }
        printer::print(&text)
    }
}

fn request_of(filter: &ClientFilter) -> ListClients {
    let mut request = ListClients::default();
    request.user = filter.user.clone().unwrap_or_default();
    request.name = filter.name.clone().unwrap_or_default();
    request.address = filter.address;
    request
}

fn table(clients: impl Iterator<Item = Client>) -> String {
    let mut table = Table::new(&[
        "id",
        "address",
        "user",
        "name",
        "store",
        "core",
        "age",
        "in flight",
        "memory",
        "calls/s",
        "bytes/s",
        "notes",
    ]);
    let known = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    for client in clients {
        let notes = notes(&client);
        table.row(vec![
            client.id,
            known(client.address),
            known(client.user),
            known(client.name),
            client.store.to_string(),
            client.core.to_string(),
            uptime(Duration::from_secs(client.age_seconds)),
            client.calls_in_flight.to_string(),
            bytes(client.memory_bytes),
            client.calls_per_s.to_string(),
            bytes(client.bytes_per_s),
            notes,
        ]);
    }
    table.text()
}

fn notes(client: &Client) -> String {
    let mut notes = Vec::new();
    if let Some(store) = client.from_store {
        notes.push(format!("from store {store}"));
    }
    if client.closed_connections > 0 {
        notes.push(format!("{} closed connections", client.closed_connections));
    }
    if client.is_low_priority {
        notes.push("low priority".to_owned());
    }
    if client.calls_delayed > 0 {
        notes.push(format!("{} delayed", client.calls_delayed));
    }
    if client.calls_refused > 0 {
        notes.push(format!("{} refused", client.calls_refused));
    }
    notes.join(", ")
}
