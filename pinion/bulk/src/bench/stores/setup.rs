//! The properties of a cluster that change the work of a run.

use super::reading::Reading;
use pinion_client::{ChangeRules, ChangeSetting, Cluster, StoreId};
use pinion_runtime::cold::join_all;
use pinion_runtime::time::timeout;
use pinion_types::small_map::{SmallMap, SmallSet};
use serde_json::{Map, Value, json};
use std::time::Duration;

/// How long a question to the whole cluster may take.
const ASK_MAX: Duration = Duration::from_secs(5);

/// A flat object that is the same for equal clusters. It lacks what the user may not see.
pub(crate) async fn describe_cluster(cluster: &Cluster) -> Value {
    let mut records = cluster.stores().await.unwrap_or_default();
    records.retain(|record| !record.is_removed);
    let stores = join_all(records.iter().map(|record| describe_store(cluster, record.id))).await;
    let stores: Vec<_> = stores.into_iter().flatten().collect();
    let mut all = json!({ "stores": records.len(), "stores_down": records.len() - stores.len() });
    for name in stores.iter().flat_map(Map::keys).collect::<SmallSet<_>>() {
        all[name] = combine(stores.iter().filter_map(|store| store.get(name)));
    }
    // A refused question would be noted in the audit log.
    if cluster.check_is_monitor().is_err() {
        all["connections"] = "tls".into();
        return all;
    }
    let (regions, settings, rules) = futures_util::join!(
        timeout(ASK_MAX, cluster.regions()),
        timeout(ASK_MAX, cluster.settings(ChangeSetting::default())),
        timeout(ASK_MAX, cluster.rules(ChangeRules::None)),
    );
    if let Some(Ok(regions)) = regions {
        // Splits and merges make the exact number differ between equal runs.
        let least = 10_usize.pow(regions.len().max(1).ilog10());
        all["regions"] = format!("{least} to {}", 10 * least - 1).into();
    }
    for setting in settings.and_then(Result::ok).unwrap_or_default() {
        // This one counts down the seconds until balancing goes on.
        all[format!("scheduler.{}", setting.name)] = match setting.name.as_str() {
            pinion_client::BALANCE_OFF_FOR => (setting.value > 0).into(),
            _ => setting.value.into(),
        };
    }
    if let Some(Ok(rules)) = rules {
        all["rules"] = rules.len().into();
    }
    all
}

async fn describe_store(cluster: &Cluster, store: StoreId) -> Option<Map<String, Value>> {
    let info = cluster.store(store).await.ok()?;
    let mut setup = Map::new();
    if cluster.check_is_monitor().is_ok() {
        setup = Reading::parse(&cluster.store_statistics(store).await.unwrap_or_default()).setup;
        if let Some(io) = cluster.maintenance(store).await.ok().and_then(|it| it.io_backend) {
            setup.insert("io".to_owned(), io.into());
        }
        if let Ok(security) = cluster.security(store).await {
            let mode = format!("{:?}", security.mode).to_lowercase();
            setup.insert("connections".to_owned(), mode.into());
        }
    }
    setup.insert("cores".to_owned(), info.cores.into());
    setup.insert("replicas".to_owned(), info.replicas.into());
    Some(setup)
}

/// The value that all stores have, or else each value with its number of stores.
pub(super) fn combine<'a>(values: impl Iterator<Item = &'a Value>) -> Value {
    let (mut counts, mut last) = (SmallMap::<String, usize>::new(), &Value::Null);
    for value in values {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        *counts.entry(text).or_default() += 1;
        last = value;
    }
    let listed: Vec<_> = counts.iter().map(|(text, count)| format!("{text} on {count}")).collect();
    if listed.len() > 1 { listed.join(", ").into() } else { last.clone() }
}
