//! Rounds as JSON, as text, and as a folder.

use super::estimate::Estimate;
use super::{Answer, Figure, JUDGED, Look, Rounds, SIDES, Series};
use crate::reports::{
    Folder, SATURATED, TransactionTable, brief, differences, has_enough, latency_text, short_count,
    time_text,
};
use pinion_console::table::Table;
use serde_json::{Value, json};
use std::io::Write;

impl Rounds {
    /// All figures but those of single rounds. One side alone also has the fields of a run.
    pub(crate) fn json(&self, look: Look) -> Value {
        let mut json = match &self.sides[..] {
            [only] => only.run.summary(),
            _ => json!({
                "verdict": self.answer(look).map(Answer::words),
                "margin_percent": self.margin_percent,
                "stopped_early": look == Look::Early,
                "baseline": self.sides[0].run.summary(),
                "candidate": self.sides[1].run.summary(),
            }),
        };
        json["interrupted"] = self.is_interrupted.into();
        json["confidence_percent"] = look.confidence_percent().into();
        json["warnings"] = self.warnings().into();
        json["rounds"] = (0..self.rates.len()).map(|step| self.rate_json(step, look)).collect();
        json
    }

    fn rate_json(&self, step: usize, look: Look) -> Value {
        let by_figure = |estimate: &dyn Fn(Figure) -> Option<Estimate>| -> Value {
            Figure::ALL.into_iter().map(|it| (it.names().0, json!(estimate(it)))).collect()
        };
        let side = |series: &&Series| {
            json!({
                "count": series.samples.len(),
                "figures": by_figure(&|figure| figure.level(series, look)),
                "latency_us": brief(&series.calls),
                "errors": series.errors,
                "missed": series.missed,
                "not_found": series.not_found.count,
            })
        };
        let series = self.at(step);
        let sides: Value = series.iter().map(side).collect();
        let mut json = json!({ "rate": self.rates[step], "sides": sides });
        if let Some(judgement) = self.judge(step, look) {
            let pairs = series[0].pairs(series[1]);
            json["change_percent"] = by_figure(&|figure| figure.change(&pairs, look));
            json["verdict"] = judgement.answer.words().into();
            json["reasons"] = judgement.reasons.into();
        }
        json
    }

    fn at(&self, step: usize) -> Vec<&Series> {
        self.sides.iter().map(|side| &side.series[step]).collect()
    }

    fn side_names(&self) -> &'static [&'static str] {
        if self.sides.len() == 1 { &["run"] } else { &SIDES }
    }

    /// The reasons why the figures may mislead.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let baseline = self.sides[0].run.summary();
        let of_sides = self.side_names().iter().zip(&self.sides).flat_map(|(name, side)| {
            let mut warnings = differences::warnings(&side.run.summary(), &baseline);
            let shares = side.series.iter().map(|it| it.client_busy / it.samples.len() as f64);
            let busy = shares.fold(0.0, f64::max);
            if busy >= SATURATED {
                warnings.push(format!(
                    "a thread of the client was {:.0}% busy, which can hide a change of the \
                     stores; raise --threads",
                    busy * 100.0
                ));
            }
            let rates = side.series.iter().zip(&self.rates);
            warnings.extend(rates.flat_map(|(series, rate)| lateness(series, *rate)));
            warnings.into_iter().map(move |warning| format!("{name}: {warning}"))
        });
        of_sides.collect()
    }

    /// Writes a table for each rate, and last the verdict.
    pub(crate) fn write_plain(&self, out: &mut impl Write, look: Look) -> std::io::Result<()> {
        let confidence = look.confidence_percent();
        let routes = self.sides.iter().filter_map(|side| side.run.fields["route_text"].as_str());
        let mut routes: Vec<_> = routes.collect();
        routes.dedup();
        for (step, rate) in self.rates.iter().enumerate() {
            let load = rate.map_or("closed loop".to_owned(), |rate| format!("at {rate}/s"));
            let count = self.at(step)[0].samples.len();
            writeln!(out, "{load}: {count} rounds, {confidence}% intervals")?;
            write!(out, "{}", self.table(step, look).text())?;
            if let Some(judgement) = self.judge(step, look) {
                if self.rates.len() > 1 {
                    writeln!(out, "{load}: {}", judgement.answer.words())?;
                }
                judgement.reasons.iter().try_for_each(|reason| writeln!(out, "- {reason}"))?;
            }
            let mut transactions = TransactionTable::new((self.sides.len() > 1).then_some("side"));
            for (name, side) in self.side_names().iter().zip(&self.sides) {
                side.run.add_rows(step, name, &mut transactions);
            }
            if let Some(transactions) = transactions.text() {
                write!(out, "\n{transactions}")?;
            }
            writeln!(out)?;
        }
        if !routes.is_empty() {
            writeln!(out, "route: {}", routes.join("; "))?;
        }
        let Some(answer) = self.answer(look) else { return Ok(()) };
        writeln!(out, "verdict: {} (margin {}%)", answer.words(), self.margin_percent)
    }

    fn table(&self, step: usize, look: Look) -> Table {
        let series = self.at(step);
        let pairs = series.get(1).map(|candidate| series[0].pairs(candidate));
        let change = pairs.as_ref().map(|_| "change");
        let mut table = Table::new(&[&["figure"], self.side_names(), change.as_slice()].concat());
        let text = |estimate: Option<Estimate>, number: fn(f64) -> String| match estimate {
            Some(it) => format!("{} ({} to {})", number(it.value), number(it.low), number(it.high)),
            None => "-".to_owned(),
        };
        let in_round = series.iter().map(|it| it.calls.len() / it.samples.len().max(1) as u64);
        let in_round = in_round.min().unwrap_or(0).max(1);
        for figure in Figure::ALL.into_iter().filter(|it| has_enough(in_round, it.names().0)) {
            let number = if matches!(figure, Figure::Throughput) { short_count } else { time_text };
            let mut row = vec![figure.names().1.to_owned()];
            let levels = series.iter().map(|series| figure.level(series, look));
            // Three intervals do not fit 80 columns, and the verdict comes from that of the change.
            row.extend(levels.map(|level| match level {
                Some(level) if pairs.is_some() => number(level.value),
                _ => text(level, number),
            }));
            let change = pairs.as_ref().map(|pairs| figure.change(pairs, look));
            row.extend(change.map(|change| text(change, |it| format!("{it:+.1}%"))));
            table.row(row);
        }
        for name in ["p99", "p99.9", "max"] {
            let fields = series.iter().map(|series| latency_text(&series.calls, name));
            table.row(std::iter::once(format!("{name} of all calls")).chain(fields).collect());
        }
        table
    }

    /// Writes the report. Each side is also a run that `pinion report` reads.
    pub(crate) fn write(&self, folder: &Folder, look: Look) -> anyhow::Result<()> {
        let mut data = self.json(look);
        for (index, side) in self.sides.iter().enumerate() {
            let inner = (self.sides.len() > 1).then(|| folder.inner(SIDES[index])).transpose()?;
            side.run.write(inner.as_ref().unwrap_or(folder), self.is_interrupted)?;
            for (step, series) in side.series.iter().enumerate() {
                data["rounds"][step]["sides"][index]["each"] = json!(series.samples);
            }
        }
        folder.publish(data)
    }
}

/// A sentence for each figure that the client has decided in some rounds.
fn lateness(series: &Series, rate: Option<u64>) -> impl Iterator<Item = String> {
    JUDGED.into_iter().zip(&series.late_rounds).filter_map(move |((name, _), services)| {
        let longest = services.iter().copied().reduce(f64::max)?;
        Some(format!(
            "the client's own lateness decides the {name} at {}/s in {} of {} rounds; in those it \
             is at most {} in service time",
            rate?,
            services.len(),
            series.samples.len(),
            time_text(longest)
        ))
    })
}
