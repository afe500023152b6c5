//! The status pages, made from the reports of the cores.

use super::cores::Cores;
use super::http::{OK, Response, UNAVAILABLE};
use super::survey::{Question, Surveyor};
use crate::server::metrics::{self, CoreSamples};
use pinion_client::SecurityState;
use pinion_runtime::wall_clock;
use pinion_security::{Gate, Mode};
use pinion_shard::{Measured, Sample, StoreHealth};
use pinion_types::StoreId;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Page {
    Metrics,
    /// Whether every core answers.
    Health,
    /// Whether the store also takes calls, and has a disk and a certificate that work.
    Ready {
        /// The cluster must also have its quorums.
        cluster: bool,
        /// What the other stores must say of this one.
        question: Option<Question>,
    },
}

impl Page {
    /// The page for a path with its query. Unknown parameters are ignored.
    pub(super) fn at(target: &str) -> Option<Self> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let value_of = |wanted: &str| {
            query.split('&').find_map(|parameter| {
                let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
                let is_on = name.replace('_', "-") == wanted && !matches!(value, "0" | "false");
                is_on.then_some(value)
            })
        };
        let question = value_of("caught-up")
            .map(|value| if value == "budget" { Question::Budget } else { Question::CaughtUp });
        match path {
            "/metrics" => Some(Self::Metrics),
            "/healthz" => Some(Self::Health),
            "/readyz" => Some(Self::Ready { cluster: value_of("cluster").is_some(), question }),
            _ => None,
        }
    }

    /// What the page needs to know from a survey of the cluster.
    pub(super) fn question(self) -> Option<Question> {
        if let Self::Ready { question, .. } = self { question } else { None }
    }

    pub(super) fn render(self, cores: &Cores, gate: &Gate, survey: &Surveyor) -> Response {
        let Some(first) = cores.first() else {
            let status = if self == Self::Health { OK } else { UNAVAILABLE };
            return Response::text(status, "starting\n".to_owned());
        };
        if self == Self::Metrics {
            return Response::text(OK, metrics_text(first.store, cores, gate));
        }
        let mut troubles = core_troubles(cores);
        if self != Self::Health && !first.takes_calls {
            troubles.push("the store is stopping".to_owned());
        }
        if self != Self::Health {
            troubles.extend(health(cores).unreadiness());
        }
        if let Some(question) = self.question() {
            troubles.extend(survey.refusal(question, health(cores).hears_majority()));
        }
        if matches!(self, Self::Ready { cluster: true, .. }) {
            troubles.extend(health(cores).outages());
        }
        match troubles.is_empty() {
            true => Response::text(OK, "ok\n".to_owned()),
            false => Response::text(UNAVAILABLE, troubles.join("\n") + "\n"),
        }
    }
}

fn metrics_text(store: StoreId, cores: &Cores, gate: &Gate) -> String {
    let of_cores = cores.reports().map(|(core, report)| CoreSamples {
        core,
        is_up: report.is_some_and(|report| !report.is_stalled),
        samples: report.map_or(&[], |report| &report.samples),
    });
    let mut samples = health(cores).samples();
    samples.extend(security_samples(&SecurityState::of(gate)));
    let quotas = cores.reports().filter_map(|(_, report)| Some(report?.quotas.as_slice()));
    let quotas = quotas.max_by_key(|quotas| quotas.len()).unwrap_or_default();
    let holders = cores.reports().filter_map(|(_, report)| Some(report?.gc_holders.as_slice()));
    let holders = holders.max_by_key(|holders| holders.len()).unwrap_or_default();
    let text = metrics::text(store, &samples, of_cores);
    text + &metrics::quota_text(quotas) + &metrics::gc_holder_text(holders)
}

/// A store without certificates has none.
fn security_samples(state: &SecurityState) -> Vec<Sample> {
    let expiry = |(which, expires): (_, Option<Duration>)| {
        Some(Sample {
            name: "certificate_expiry_seconds",
            help: "Seconds until the store's certificate, or the authority that signed it, expires",
            label: Some(("certificate", which)),
            value: Measured::Level(expires?.as_secs_f64() - wall_clock().as_secs_f64().floor()),
        })
    };
    let plain = (state.mode != Mode::Plain).then(|| Sample {
        name: "plain_connections",
        help: "Connections without TLS that a store with certificates has open",
        label: None,
        value: Measured::Level(u32::try_from(state.plain_connections).map_or(f64::MAX, f64::from)),
    });
    let times = [("store", state.certificate_expires), ("authority", state.authority_expires)];
    times.into_iter().filter_map(expiry).chain(plain).collect()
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
    fn only_known_parameters_change_a_page() {
        let ready = |cluster, question| Some(Page::Ready { cluster, question });
        assert_eq!(Page::at("/readyz?caught-up"), ready(false, Some(Question::CaughtUp)));
        assert_eq!(Page::at("/readyz?cluster&caught_up=1"), ready(true, Some(Question::CaughtUp)));
        assert_eq!(Page::at("/readyz?caught-up=budget"), ready(false, Some(Question::Budget)));
        for query in ["cluster", "cluster=", "cluster=1", "a=b&cluster=true&c"] {
            assert_eq!(Page::at(&format!("/readyz?{query}")), ready(true, None), "{query}");
        }
        for query in ["", "clusters", "a=cluster", "cluster=0", "cluster=false"] {
            assert_eq!(Page::at(&format!("/readyz?{query}")), ready(false, None), "{query}");
        }
        assert_eq!(Page::at("/healthz?cluster"), Some(Page::Health));
        assert_eq!(Page::at("/metrics?x=1"), Some(Page::Metrics));
        assert_eq!(Page::at("/?/metrics"), None);
    }
}
