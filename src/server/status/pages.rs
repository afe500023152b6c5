//! The status pages, made from the reports of the cores.

use super::cores::Cores;
use super::http::{OK, Response, UNAVAILABLE};
use crate::server::metrics::{self, CoreSamples};
use pinion_shard::core::health::StoreHealth;
use pinion_types::StoreId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Page {
    Metrics,
    /// Whether every core answers.
    Health,
    /// Whether the store also takes calls.
    Ready,
    /// Whether the cluster also has its quorums.
    ClusterReady,
}

impl Page {
    /// The page for a path with its query. Unknown parameters are ignored.
    pub(super) fn at(target: &str) -> Option<Self> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let asks_for_cluster = |parameter: &str| {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            name == "cluster" && !matches!(value, "0" | "false")
        };
        match path {
            "/metrics" => Some(Self::Metrics),
            "/healthz" => Some(Self::Health),
            "/readyz" if query.split('&').any(asks_for_cluster) => Some(Self::ClusterReady),
            "/readyz" => Some(Self::Ready),
            _ => None,
        }
    }

    pub(super) fn render(self, cores: &Cores) -> Response {
        let Some(first) = cores.first() else {
            let status = if self == Self::Health { OK } else { UNAVAILABLE };
            return Response::text(status, "starting\n".to_owned());
        };
        if self == Self::Metrics {
            return Response::text(OK, metrics_text(first.store, cores));
        }
        let mut troubles = core_troubles(cores);
        if self != Self::Health && !first.takes_calls {
            troubles.push("the store is stopping".to_owned());
        }
        if self == Self::ClusterReady {
            troubles.extend(health(cores).outages());
        }
        match troubles.is_empty() {
            true => Response::text(OK, "ok\n".to_owned()),
            false => Response::text(UNAVAILABLE, troubles.join("\n") + "\n"),
        }
    }
}

fn metrics_text(store: StoreId, cores: &Cores) -> String {
    let of_cores = cores.reports().map(|(core, report)| CoreSamples {
        core,
        is_up: report.is_some_and(|report| !report.is_stalled),
        samples: report.map_or(&[], |report| &report.samples),
    });
    metrics::text(store, &health(cores).samples(), of_cores)
}

fn health(cores: &Cores) -> StoreHealth {
    cores.reports().filter_map(|(_, report)| Some(report?.health.clone())).collect()
}

/// A line for each core that does not serve.
fn core_troubles(cores: &Cores) -> Vec<String> {
    let troubles = cores.reports().filter_map(|(core, report)| match report {
        Some(report) if report.has_failed => {
            Some(format!("core {core} has stopped serving; its log says why"))
        }
        Some(report) if !report.is_stalled => None,
        _ => Some(format!("core {core} does not answer")),
    });
    troubles.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_parameter_cluster_changes_a_page() {
        for query in ["cluster", "cluster=", "cluster=1", "a=b&cluster=true&c"] {
            assert_eq!(Page::at(&format!("/readyz?{query}")), Some(Page::ClusterReady), "{query}");
        }
        for query in ["", "clusters", "a=cluster", "cluster=0", "cluster=false"] {
            assert_eq!(Page::at(&format!("/readyz?{query}")), Some(Page::Ready), "{query}");
        }
        assert_eq!(Page::at("/healthz?cluster"), Some(Page::Health));
        assert_eq!(Page::at("/metrics?x=1"), Some(Page::Metrics));
        assert_eq!(Page::at("/?/metrics"), None);
    }
}
