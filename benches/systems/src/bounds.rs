//! Bounds of measured figures, and the Markdown tables that show them.

use anyhow::{Result, ensure};

/// A figure may exceed its floor by this factor, which is the usual noise between runs.
const TOLERANCE: f64 = 1.1;

/// Two upper bounds of a cost, or lower bounds of a rate. The floor is the worst acceptable figure;
/// the aim is not enforced.
#[derive(Clone, Copy)]
pub(super) struct Bound {
    pub(super) floor: Option<f64>,
    pub(super) aim: Option<f64>,
    /// Compares a figure with a limit.
    meets: fn(&f64, &f64) -> bool,
    tolerance: f64,
}

impl Bound {
    pub(super) const NONE: Self =
        Self { floor: None, aim: None, meets: f64::le, tolerance: TOLERANCE };

    pub(super) const fn new(floor: f64, aim: f64) -> Self {
        Self { floor: Some(floor), aim: Some(aim), ..Self::NONE }
    }

    pub(super) const fn floor(floor: f64) -> Self {
        Self { floor: Some(floor), aim: None, ..Self::NONE }
    }

    pub(super) const fn aim(aim: f64) -> Self {
        Self { floor: None, aim: Some(aim), ..Self::NONE }
    }

    /// The same limits for a figure of which more is better.
    pub(super) const fn of_rate(self) -> Self {
        Self { meets: f64::ge, tolerance: 2.0 - TOLERANCE, ..self }
    }

    /// The same limits without a tolerance, for counts and sizes.
    pub(super) const fn exact(self) -> Self {
        Self { tolerance: 1.0, ..self }
    }

    fn meets(self, figure: f64, limit: f64) -> bool {
        (self.meets)(&figure, &limit)
    }

    fn holds(self, figure: f64) -> bool {
        self.floor.is_none_or(|floor| self.meets(figure, floor * self.tolerance))
    }

    pub(super) fn verdict(self, figure: f64) -> &'static str {
        match (self.floor, self.aim) {
            _ if !self.holds(figure) => "**floor missed**",
            (_, Some(aim)) if self.meets(figure, aim) => "aim met",
            (Some(floor), _) if self.meets(figure, floor) => "floor met",
            (Some(_), _) => "floor met within 10 %",
            (None, Some(_)) => "aim missed",
            (None, None) => "",
        }
    }
}

/// Named figures with their bounds.
#[derive(Default)]
pub(super) struct Verdicts(Vec<(String, f64, Bound)>);

impl Verdicts {
    pub(super) fn add(&mut self, name: String, figure: f64, bound: Bound) {
        self.0.push((name, figure, bound));
    }

    /// Prints the table, and fails if a figure misses its floor.
    pub(super) fn finish(self, subject: &str) -> Result<()> {
        if !self.0.is_empty() {
            print_header(subject, &["measured", "floor", "aim", "verdict"]);
        }
        let show = |limit: Option<f64>| limit.map_or_default(|limit| limit.to_string());
        let mut missed = Vec::new();
        for (name, figure, bound) in self.0 {
            let (floor, aim) = (show(bound.floor), show(bound.aim));
            println!("| {name} | {figure:.2} | {floor} | {aim} | {} |", bound.verdict(figure));
            if !bound.holds(figure) {
                missed.push(name);
            }
        }
        ensure!(missed.is_empty(), "these rows miss their floor: {}", missed.join("; "));
        Ok(())
    }
}

/// Begins a table with one column of names, and then columns of figures.
pub(super) fn print_header(first: &str, columns: &[&str]) {
    println!("\n| {first} | {} |", columns.join(" | "));
    println!("| --- |{}", " ---: |".repeat(columns.len()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_floor_counts_within_a_tenth() {
        assert_eq!(
            [1.0, 2.0, 2.19, 2.21].map(|figure| Bound::new(2.0, 1.0).verdict(figure)),
            ["aim met", "floor met", "floor met within 10 %", "**floor missed**"]
        );
    }

    #[test]
    fn a_rate_has_lower_bounds() {
        assert_eq!(
            [5.0, 2.0, 1.81, 1.79].map(|figure| Bound::new(2.0, 5.0).of_rate().verdict(figure)),
            ["aim met", "floor met", "floor met within 10 %", "**floor missed**"]
        );
    }

    #[test]
    fn only_a_missed_floor_fails_the_command() {
        let passes =
            |figure, bound| Verdicts(vec![("row".into(), figure, bound)]).finish("").is_ok();
        assert!(passes(9.0, Bound::aim(1.0)));
        assert!(!passes(9.0, Bound::floor(1.0)));
        assert!(!passes(f64::NAN, Bound::floor(1.0)));
    }
}
