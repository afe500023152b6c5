//! `pinion cluster settings` and `reload`: the stores' own settings, which their files hold.

use super::{ClusterContext, say, warn};
use crate::cli::cluster::ClusterOutput;
use crate::commands::listing;
use crate::commands::reload::{self, shown};
use anyhow::{Result, bail, ensure};
use futures_util::future::join_all;
use pinion_client::{Error, ErrorKind, StoreId};
use pinion_console::exit;
use pinion_console::failure::{self, Failure};
use pinion_console::table::Table;
use pinion_console::text;
use pinion_store::config::{Config, LIVE};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

/// These say where a store is, so it means nothing that they differ.
const PER_STORE: [&str; 9] =
    ["advertise", "certs", "cpus", "data_dir", "insecure", "join", "labels", "listen", "status"];

/// A store's id, and its answer or why there is none.
type Answer = (u64, Result<Value, String>);

impl ClusterContext {
    pub(super) async fn settings(&self, stores: &[u64], all: bool) -> Result<ExitCode> {
        self.cluster.check_is_monitor()?;
        let answers =
            self.ask_each(stores, async |id| self.cluster.store_settings(id).await).await?;
        let known: Vec<_> =
            answers.iter().filter_map(|(id, answer)| Some((*id, answer.as_ref().ok()?))).collect();
        if self.output == ClusterOutput::Json {
            let differing: Vec<_> =
                names(&known).into_iter().filter(|name| differs(&known, name)).collect();
            for (store, answer) in &answers {
                let field = |name| answer.as_ref().ok().map(|answer| &answer[name]);
                say(&json!({
                    "store": store,
                    "file": field("file"),
                    "settings": field("settings"),
                    "pending": field("pending"),
                    "differing": differing,
                    "error": answer.as_ref().err(),
                }))?;
            }
        } else {
            if !known.is_empty() {
                say(&table(&known, answers.len(), all).text().trim_end())?;
            }
            for (store, answer) in &answers {
                if let Err(why) = answer {
                    warn(&format!("store {store} {why}"));
                }
            }
        }
        ensure!(!known.is_empty(), "no store has reported its settings");
        Ok(listing::status(known.len() == answers.len()))
    }

    pub(super) async fn reload(&self, stores: &[u64]) -> Result<()> {
        let ask = async |id| self.cluster.reload(id, self.dry_run).await;
        let (mut failed, mut status) = (Vec::new(), exit::ERROR);
        for (store, answer) in self.ask_each(stores, ask).await? {
            let error = match &answer {
                Ok(outcome) => {
                    reload::error_lines(outcome).map(|it| format!(": {}", it.join("\n")))
                }
                Err(why) => Some(format!(" {}", text::name(why))),
            };
            if let Some(error) = error {
                failure::warn(format_args!("store {store}{error}"));
                failed.push(store.to_string());
                status = if answer.is_ok() { exit::USAGE } else { status };
            }
            let outcome = answer.unwrap_or_else(|why| json!({ "error": why }));
            let mut outcome = reload::completed(outcome, self.dry_run);
            outcome["store"] = store.into();
            match self.output {
                ClusterOutput::Json => say(&outcome)?,
                ClusterOutput::Table => reload::lines(&outcome)
                    .iter()
                    .try_for_each(|(_, line)| say(&format!("store {store}: {line}")))?,
            }
        }
        if !failed.is_empty() {
            let plural = if failed.len() == 1 { "" } else { "s" };
            let message = format!("the reload has failed on store{plural} {}", failed.join(", "));
            bail!(Failure::new(status, message));
        }
        Ok(())
    }

    /// Asks the named stores, or else all that have not left.
    async fn ask_each(
        &self,
        named: &[u64],
        ask: impl AsyncFn(StoreId) -> Result<String, Error>,
    ) -> Result<Vec<Answer>> {
        let mut stores = self.cluster.stores().await?;
        stores.retain(|store| !store.addresses.is_empty());
        for id in named {
            ensure!(stores.iter().any(|store| store.id.0 == *id), "the cluster has no store {id}");
        }
        stores.retain(|store| named.is_empty() || named.contains(&store.id.0));
        let answer = async |store: StoreId| match ask(store).await {
            Ok(json) => serde_json::from_str(&json).map_err(|error| format!("answers: {error}")),
            Err(error) => Err(match error.kind() {
                ErrorKind::Unsupported => match self.cluster.store(store).await {
                    Ok(info) => format!("runs release {}, which lacks this call", info.version),
                    Err(_) => "runs a release that lacks this call".to_owned(),
                },
                ErrorKind::PermissionDenied => format!("refuses: {error}"),
                _ => format!("is down or does not answer: {error}"),
            }),
        };
        Ok(join_all(stores.iter().map(async |store| (store.id.0, answer(store.id).await))).await)
    }
}

/// The settings that have a value on some store, now or after its restart.
fn names<'a>(stores: &[(u64, &'a Value)]) -> BTreeSet<&'a str> {
    let mut names = BTreeSet::new();
    for (_, store) in stores {
        let settings = store["settings"].as_object().into_iter().flatten();
        names.extend(settings.map(|(name, _)| name.as_str()));
        names.extend(pending(store).filter_map(|change| change["name"].as_str()));
    }
    names
}

fn pending(store: &Value) -> impl Iterator<Item = &Value> {
    store["pending"].as_array().into_iter().flatten()
}

fn differs(stores: &[(u64, &Value)], name: &str) -> bool {
    let differ =
        |pair: &[(u64, &Value)]| pair[0].1["settings"][name] != pair[1].1["settings"][name];
    !PER_STORE.contains(&name) && stores.windows(2).any(differ)
}

/// A row for each value of a setting, with the stores that have it. `asked` stores were asked.
fn table(stores: &[(u64, &Value)], asked: usize, all: bool) -> Table {
    let mut table = Table::new(&["setting", "value", "stores", "live", "note"]);
    let defaults = Config::default().values();
    for name in names(stores) {
        let mut alike: BTreeMap<(String, Option<String>), Vec<String>> = BTreeMap::new();
        for (id, store) in stores {
            let next = pending(store).find(|change| change["name"] == name);
            let values = (shown(&store["settings"][name]), next.map(|next| shown(&next["new"])));
            alike.entry(values).or_default().push(id.to_string());
        }
        let (differs, default) = (differs(stores, name), defaults.get(name).map(shown));
        let matters = |(value, next): &(String, Option<String>)| {
            next.is_some() || (!PER_STORE.contains(&name) && Some(value) != default.as_ref())
        };
        if !(all || differs || alike.keys().any(matters)) {
            continue;
        }
        for ((value, next), ids) in alike {
            let ids =
                if ids.len() == asked && asked > 1 { "all".to_owned() } else { ids.join(",") };
            let live = if LIVE.contains(&name) { "yes" } else { "no" }.to_owned();
            let next = next.map(|next| format!("{next} after a restart"));
            let notes: Vec<_> =
                differs.then(|| "differs".to_owned()).into_iter().chain(next).collect();
            table.row(vec![text::name(name), value, ids, live, notes.join("; ")]);
        }
    }
    table
}
