//! Reads the property files of YCSB's `CoreWorkload`, with its defaults. The fields of a record
//! together are one value.

use super::super::amounts::Amounts;
use super::super::shape::{Choice, Kind};
use super::super::{real, say};
use super::Described;
use anyhow::{Context as _, bail, ensure};
use pinion_console::text::{excerpt, printable};
use std::collections::BTreeMap;
use std::time::Duration;

/// Properties of YCSB that mean nothing here. So do all with a dot, which belong to its
/// measurements and to the bindings of databases.
const IGNORED: &str = "clientbuffering columnfamily core_workload_insertion_retry_interval \
    core_workload_insertion_retry_limit dataintegrity db debug discardscannedrecord dotransactions \
    exporter exportfile fieldlengthhistogram fieldnameprefix hosts insertcount insertstart label \
    latencytrackederrors maxscanrate measurementtype port readallfields readallfieldsbyname \
    reportlatencyforeacherror scanoptimelimit status table writeallfields zeropadding";
/// The properties that change the work, apart from the proportions.
const CORE: &str = "fieldcount fieldlength fieldlengthdistribution hotspotdatafraction \
    hotspotopnfraction insertorder maxexecutiontime maxscanlength minfieldlength minscanlength \
    operationcount recordcount requestdistribution scanlengthdistribution target \
    threadcount workload";
/// The values of such properties that say what a run does anyway.
const AS_WE_DO: [(&str, &str); 3] =
    [("readallfields", "true"), ("writeallfields", "true"), ("insertstart", "0")];
/// The weights, with their defaults.
const PROPORTIONS: [(&str, Kind, f64); 6] = [
    ("readproportion", Kind::Read, 0.95),
    ("updateproportion", Kind::Update, 0.05),
    ("insertproportion", Kind::Insert, 0.0),
    ("scanproportion", Kind::Scan, 0.0),
    ("readmodifywriteproportion", Kind::ReadModifyWrite, 0.0),
    ("deleteproportion", Kind::Delete, 0.0),
];

/// The properties that were not taken yet, each with its line and value.
struct YcsbProperties<'a> {
    name: &'a str,
    left: BTreeMap<String, (usize, String)>,
    /// The line of the property that was taken last.
    line: usize,
}

pub(super) fn parse(text: &str, name: &str) -> anyhow::Result<Described> {
    let mut properties = YcsbProperties { name, left: split(text), line: 1 };
    ensure!(!properties.left.is_empty(), "{name} has no properties of a workload");
    let count = properties.left.len();
    properties.take("workload", "CoreWorkload, the only class that is supported", |class| {
        (class.ends_with("CoreWorkload") || class == "core").then_some(())
    })?;
    let mut positive = |key| properties.count(key).map(|count| count.filter(|count| *count > 0));
    let mut file = Described {
        records: positive("recordcount")?,
        operations: positive("operationcount")?,
        duration: positive("maxexecutiontime")?.map(Duration::from_secs),
        connections: positive("threadcount")?,
        rate: positive("target")?,
        ..Described::default()
    };
    let shape = &mut file.shape;
    (shape.choice, shape.prefers_latest) = properties.choice()?;
    shape.has_ordered_keys = properties.word("insertorder", &["hashed", "ordered"])? == "ordered";
    let curve = properties.word("scanlengthdistribution", &["uniform", "zipfian", "constant"])?;
    shape.scan_length = properties.lengths(curve, "minscanlength", "maxscanlength", 1000)?;
    let curve = properties.word("fieldlengthdistribution", &["constant", "uniform", "zipfian"])?;
    let fields = properties.count("fieldcount")?.unwrap_or(10);
    shape.value_size =
        properties.lengths(curve, "minfieldlength", "fieldlength", 100)?.times(fields);
    let location = || properties.location();
    file.largest.note(0, shape.value_size.max(), location).with_context(location)?;

    let (mut shares, mut named) = (Vec::new(), Vec::new());
    for (key, kind, default) in PROPORTIONS {
        let given = properties.number(key, 1e15)?;
        let part = given.unwrap_or(default);
        let source = if given.is_some() { "" } else { " by default" };
        named.extend((part > 0.0).then(|| format!("{key}={part}{source}")));
        shares.push((kind, part));
    }
    // Without any property of the core, the file is probably no workload.
    let ignored = properties.ignored(properties.left.len() < count)?;
    let total: f64 = shares.iter().map(|(_, part)| part).sum();
    ensure!(total > 0.0, "{}: all proportions are 0", properties.location());
    if shape.set_mix(shares.clone()).is_err() {
        shape.set_mix(shares.into_iter().map(|(kind, part)| (kind, part / total)).collect())?;
        say(format!("pinion: the proportions are weights, as in YCSB: {}", named.join(", ")));
    }
    if !ignored.is_empty() {
        say(format!("pinion: these properties of {name} do not apply: {}", ignored.join(", ")));
    }
    Ok(file)
}

impl YcsbProperties<'_> {
    fn location(&self) -> String {
        format!("line {} of {}", self.line, self.name)
    }

    fn take<T>(
        &mut self,
        key: &str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> anyhow::Result<Option<T>> {
        let Some((line, value)) = self.left.remove(key) else { return Ok(None) };
        self.line = line;
        parse(&value).map(Some).with_context(|| {
            format!("{}: {key} is {}, not {expected}", self.location(), excerpt(value.as_bytes()))
        })
    }

    fn count(&mut self, key: &str) -> anyhow::Result<Option<u64>> {
        self.take(key, "a whole number", |text| text.parse::<i64>().ok()?.try_into().ok())
    }

    fn number(&mut self, key: &str, max: f64) -> anyhow::Result<Option<f64>> {
        let parse = |text: &str| text.parse().ok().filter(|number| (0.0..=max).contains(number));
        self.take(key, &format!("a number from 0 to {max}"), parse)
    }

    /// One of the words; by default the first.
    fn word(&mut self, key: &str, words: &[&'static str]) -> anyhow::Result<&'static str> {
        let find = |text: &str| words.iter().copied().find(|word| word.eq_ignore_ascii_case(text));
        Ok(self.take(key, &words.join(" or "), find)?.unwrap_or(words[0]))
    }

    /// How records are chosen, and whether the latest ones are preferred.
    fn choice(&mut self) -> anyhow::Result<(Choice, bool)> {
        let records = self.number("hotspotdatafraction", 1.0)?.unwrap_or(0.2);
        let operations = self.number("hotspotopnfraction", 1.0)?.unwrap_or(0.8);
        let percentile = self.number("exponential.percentile", 100.0)?.unwrap_or(95.0);
        let within = self.number("exponential.frac", 1.0)?.unwrap_or(6.0 / 7.0);
        let mean = -within / (1.0 - percentile / 100.0).ln();
        let words = ["uniform", "zipfian", "latest", "hotspot", "sequential", "exponential"];
        Ok(match self.word("requestdistribution", &words)? {
            "zipfian" => (Choice::Zipfian, false),
            "latest" => (Choice::Zipfian, true),
            "hotspot" => (Choice::Hotspot { records, operations }, false),
            "sequential" => (Choice::Sequential, false),
            "exponential" => (Choice::Exponential { mean }, true),
            _ => (Choice::Uniform, false),
        })
    }

    fn lengths(
        &mut self,
        curve: &str,
        from: &str,
        to: &str,
        usual: u64,
    ) -> anyhow::Result<Amounts> {
        let (min, max) = (self.count(from)?.unwrap_or(1), self.count(to)?.unwrap_or(usual));
        ensure!((1..=max).contains(&min), "{}: {from} is not from 1 to {to}", self.location());
        Ok(match curve {
            "uniform" => Amounts::uniform(min, max),
            "zipfian" => Amounts::curve(min, max, |length| (length - real(min) + 1.0).powf(-0.99)),
            _ => Amounts::fixed(max),
        })
    }

    /// The names of the properties that are left. Fails for one that looks like a mistake.
    fn ignored(&self, has_core: bool) -> anyhow::Result<Vec<String>> {
        let is_known = |key: &str| {
            key.contains('.') && key.starts_with(char::is_alphabetic)
                || IGNORED.split(' ').any(|known| known == key)
                || has_core && may_be_of_binding(key)
        };
        let unknown = self.left.iter().filter(|(key, _)| !is_known(key));
        if let Some((key, (line, _))) = unknown.min_by_key(|(_, (line, _))| *line) {
            bail!("line {line} of {}: unknown property {}", self.name, excerpt(key.as_bytes()));
        }
        let named = self.left.iter().filter(|(key, (_, value))| !AS_WE_DO.contains(&(key, value)));
        Ok(named.map(|(key, _)| printable(key.as_bytes())).collect())
    }
}

/// Bindings choose their names freely, so only a name that resembles one of the core is refused.
fn may_be_of_binding(key: &str) -> bool {
    let word = key.to_lowercase().replace(['_', '-'], "");
    let resembles = |core: &str| {
        strsim::osa_distance(&word, core) <= (core.len() / 4).min(3)
            || word.len() > 5 && core.starts_with(word.trim_end_matches('s'))
    };
    word.starts_with(char::is_alphabetic)
        && word.chars().all(char::is_alphanumeric)
        && !(word.ends_with("proportion") || word.ends_with("distribution"))
        && !CORE.split(' ').chain(PROPORTIONS.map(|(name, ..)| name)).any(resembles)
}

/// Splits text as `java.util.Properties` does. The last value of a key counts.
fn split(text: &str) -> BTreeMap<String, (usize, String)> {
    let (mut properties, mut lines) = (BTreeMap::new(), (1..).zip(text.lines()));
    while let Some((number, line)) = lines.next() {
        let mut line = line.trim_start().to_owned();
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        while (line.len() - line.trim_end_matches('\\').len()) % 2 == 1 {
            line.pop();
            line.extend(lines.next().map(|(_, more)| more.trim_start()));
        }
        let end = line.find(|c: char| c == '=' || c == ':' || c.is_whitespace());
        let (key, rest) = line.split_at(end.unwrap_or(line.len()));
        let value = rest.trim_start().strip_prefix(['=', ':']).unwrap_or(rest).trim();
        properties.insert(unescaped(key), (number, unescaped(value)));
    }
    properties
}

fn unescaped(mut text: &str) -> String {
    let mut plain = String::new();
    while let Some((before, after)) = text.split_once('\\') {
        plain.push_str(before);
        let digits = after.strip_prefix('u').and_then(|digits| digits.get(..4));
        let coded = digits.and_then(|digits| char::from_u32(u32::from_str_radix(digits, 16).ok()?));
        let mut rest = after.chars();
        plain.extend(coded.or(rest.next()));
        text = if coded.is_some() { &after[5..] } else { rest.as_str() };
    }
    plain + text
}
