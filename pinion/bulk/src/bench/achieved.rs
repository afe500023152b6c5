//! The mix, sizes and skew of the requests that were answered.

use super::amounts::Amounts;
use super::real;
use super::request::Request;
use super::script::{Drawn, Step};
use super::shape::{EXPONENT_MAX, Kind};
use serde_json::{Value, json};

/// Halvings of the interval in which the exponent is searched.
const HALVINGS: u32 = 20;

#[derive(Default)]
pub(super) struct Achieved {
    kinds: [u64; Kind::ALL.len()],
    values: u64,
    values_with_ttl: u64,
    key_bytes: u64,
    value_bytes: u64,
    pub(super) found: Found,
    ttl_seconds: f64,
    pub(super) ranks: Ranks,
}

/// Counts the values and pairs that reads and scans return.
#[derive(Clone, Copy, Default)]
pub(super) struct Found {
    /// Operations that found nothing.
    pub(super) absent: u64,
    scan_pairs: u64,
    values: u64,
    value_bytes: u64,
}

impl Found {
    pub(super) fn add(&mut self, other: Self) {
        self.absent += other.absent;
        self.scan_pairs += other.scan_pairs;
        self.values += other.values;
        self.value_bytes += other.value_bytes;
    }

    pub(super) fn note_read(&mut self, value: Option<&[u8]>) {
        self.absent += u64::from(value.is_none());
        self.values += u64::from(value.is_some());
        self.value_bytes += value.unwrap_or_default().len() as u64;
    }

    pub(super) fn note_scan<K>(&mut self, pairs: impl IntoIterator<Item = (K, impl AsRef<[u8]>)>) {
        let before = self.values;
        pairs.into_iter().for_each(|(_, value)| self.note_read(Some(value.as_ref())));
        self.absent += u64::from(self.values == before);
        self.scan_pairs += self.values - before;
    }

    /// The mean bytes of the values that reads and scans have found.
    pub(super) fn value_size(&self) -> Option<u64> {
        self.value_bytes.checked_div(self.values)
    }
}

/// The ranks that were drawn, as far as the estimate of a Zipf exponent needs them.
#[derive(Default)]
pub(super) struct Ranks {
    count: u64,
    logarithms: f64,
}

impl Achieved {
    pub(super) fn note(&mut self, request: &Request) {
        if let Request::Scripted(drawn) = request {
            return self.note_scripted(drawn);
        }
        self.kinds[request.kind().index()] += 1;
        self.key_bytes += request.key().len() as u64;
        match request {
            Request::Update(_, value)
            | Request::Insert(_, value)
            | Request::ReadModifyWrite(_, value) => {
                self.values += 1;
                self.value_bytes += value.bytes().len() as u64;
                if let Some(ttl) = value.ttl {
                    self.values_with_ttl += 1;
                    self.ttl_seconds += ttl.as_secs_f64();
                }
            }
            _ => {}
        }
    }

    /// Counts each key of each step as one operation.
    fn note_scripted(&mut self, drawn: &Drawn) {
        for Step { kind, keys, values, .. } in &drawn.steps {
            self.kinds[kind.index()] += keys.len() as u64;
            self.key_bytes += keys.iter().map(|key| key.len() as u64).sum::<u64>();
            self.values += values.len() as u64;
            self.value_bytes += values.iter().map(|it| it.bytes().len() as u64).sum::<u64>();
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (all, count) in self.kinds.iter_mut().zip(other.kinds) {
            *all += count;
        }
        self.values += other.values;
        self.values_with_ttl += other.values_with_ttl;
        self.key_bytes += other.key_bytes;
        self.value_bytes += other.value_bytes;
        self.found.add(other.found);
        self.ttl_seconds += other.ttl_seconds;
        self.ranks.count += other.ranks.count;
        self.ranks.logarithms += other.ranks.logarithms;
    }

    /// The mean bytes of the written values.
    pub(super) fn value_size(&self) -> Option<u64> {
        self.value_bytes.checked_div(self.values)
    }

    /// Shares and means; null where the run has no such requests.
    pub(super) fn json(&self, records: u64) -> Value {
        let mean = |sum: f64, count: u64| (count > 0).then(|| rounded(sum / real(count)));
        let all = self.kinds.iter().sum();
        let kinds = Kind::ALL.iter().zip(self.kinds).filter(|(_, count)| *count > 0);
        let mix: Value = kinds.map(|(kind, count)| (kind.name(), mean(real(count), all))).collect();
        json!({
            "mix": mix,
            "key_size_bytes": mean(real(self.key_bytes), all),
            "value_size_bytes": mean(real(self.value_bytes), self.values),
            "read_size_bytes": mean(real(self.found.value_bytes), self.found.values),
            "scan_length": mean(real(self.found.scan_pairs), self.kinds[Kind::Scan.index()]),
            "ttl_seconds": mean(self.ttl_seconds, self.values_with_ttl),
            "zipf_exponent": self.ranks.exponent(records).map(rounded),
        })
    }
}

impl Ranks {
    /// Notes a rank, which counts from 0, and returns it.
    pub(super) fn note(&mut self, rank: u64) -> u64 {
        self.count += 1;
        self.logarithms += real(rank + 1).ln();
        rank
    }

    /// The maximum likelihood estimate: the exponent that gives the same mean logarithm of ranks.
    fn exponent(&self, records: u64) -> Option<f64> {
        let seen = (self.logarithms > 0.0).then(|| self.logarithms / real(self.count))?;
        let (mut low, mut high) = (0.0_f64, EXPONENT_MAX);
        for _ in 0..HALVINGS {
            let middle = low.midpoint(high);
            let expected = Amounts::curve(1, records, |rank| rank.powf(-middle)).mean_of(f64::ln);
            (low, high) = if expected > seen { (middle, high) } else { (low, middle) };
        }
        Some(low)
    }
}

fn rounded(number: f64) -> f64 {
    (number * 1e4).round() / 1e4
}
