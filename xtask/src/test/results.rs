//! The results of a test run, read from the output of cargo and pytest.

use super::excerpts::Excerpts;
use std::collections::BTreeMap;
use std::fmt;

/// The passed tests are counted, and the failures are kept for a list at the end of the run.
#[derive(Default)]
pub(super) struct Results {
    pub(super) passed: u64,
    /// How many tests were left out to save time.
    long: u64,
    /// How many tests pytest was told not to run.
    deselected: u64,
    failures: Vec<Failure>,
    excerpts: Excerpts,
    /// The tests that libtest has ignored, each with its reason.
    ignored: Vec<(String, String)>,
    /// How many they are by libtest's summaries.
    ignored_count: u64,
    /// The tests that did not run, by the cause.
    left_out: BTreeMap<String, Vec<String>>,
    /// How many of them lack only optional needs.
    excused: usize,
    /// The failed tests of the binary that is running.
    pending: Vec<String>,
    /// Whether the lines being read are libtest's list of failed tests.
    is_in_list: bool,
    /// Whether the running binary has printed its `test result` line with failures.
    has_reported: bool,
}

struct Failure {
    what: String,
    /// The command that runs it again.
    command: String,
    excerpt: Vec<String>,
}

impl Results {
    /// Takes a line of `cargo test --no-fail-fast`, with both of its streams in order.
    pub(super) fn add_cargo(&mut self, line: &str) {
        self.excerpts.add_cargo(line);
        let listed = line.strip_prefix("    ").filter(|_| self.is_in_list);
        self.is_in_list = line == "failures:" || listed.is_some();
        // A binary that crashes prints no list, and `--quiet` prints nothing but the list.
        let failed = line.strip_prefix("test ").and_then(|rest| rest.strip_suffix(" ... FAILED"));
        if let Some(name) = listed.or(failed) {
            let name = name.trim_end_matches(" - should panic").to_owned();
            if !self.pending.contains(&name) {
                self.pending.push(name);
            }
        } else if let Some((test, reason)) = line.split_once(" ... ignored") {
            let name = test.trim_start_matches("test ").to_owned();
            self.ignored.push((name, reason.trim_start_matches(", ").to_owned()));
        } else if line == "Success" {
            // Criterion has run a benchmark once.
            self.passed += 1;
        } else if let Some(result) = line.strip_prefix("test result: ") {
            self.passed += count(result, " passed");
            self.ignored_count += count(result, " ignored");
            self.has_reported = result.starts_with("FAILED");
        } else if let Some((_, target)) = line.split_once("test failed, to rerun pass ") {
            // After a crash, cargo's message may continue a line that the binary has begun.
            self.end_binary(target.trim_matches('`'));
        }
    }

    /// Takes a line of `pytest -rfE`, which `command` runs.
    pub(super) fn add_pytest(&mut self, line: &str, command: &str) {
        self.excerpts.add_pytest(line);
        if let Some(test) = line.strip_prefix("FAILED ").or_else(|| line.strip_prefix("ERROR ")) {
            // `FILE::NAME - MESSAGE`
            let name = test.split_once("::").and_then(|(_, rest)| rest.split(" - ").next());
            self.fail_test(name.unwrap_or(test), test, command);
        } else if line.starts_with('=') {
            self.passed += count(line, " passed");
            self.deselected += count(line, " deselected");
            if count(line, " skipped") > 0 {
                self.leave_out(line, "skipped by pytest".to_owned());
            }
        }
    }

    /// Adds the results of steps that have ended.
    pub(super) fn add(&mut self, other: Self) {
        self.passed += other.passed;
        self.deselected += other.deselected;
        self.failures.extend(other.failures);
        self.excused += other.excused;
        for (why, tests) in other.left_out {
            self.left_out.entry(why).or_default().extend(tests);
        }
    }

    /// Ends a short run, which has skipped so many tests in Rust, and the deselected ones.
    pub(super) fn count_long(&mut self, of_libtest: usize) {
        self.long = of_libtest as u64 + self.deselected;
    }

    /// Removes and returns the ignored tests, each with its reason.
    pub(super) fn take_ignored(&mut self) -> Vec<(String, String)> {
        let ignored = std::mem::take(&mut self.ignored);
        let unnamed = std::mem::take(&mut self.ignored_count).saturating_sub(ignored.len() as u64);
        if unnamed > 0 {
            let why = "ignored, and not named in libtest's output".to_owned();
            self.leave_out(&format!("{unnamed} tests"), why);
        }
        ignored
    }

    pub(super) fn leave_out(&mut self, test: &str, why: String) {
        self.left_out.entry(why).or_default().push(test.to_owned());
    }

    /// Lists a test as left out, although the run still counts as complete.
    pub(super) fn excuse(&mut self, test: &str, why: String) {
        self.leave_out(test, why);
        self.excused += 1;
    }

    /// The number of tests that have passed or failed.
    pub(super) fn ran(&self) -> u64 {
        self.passed + self.failed() as u64
    }

    pub(super) fn is_complete(&self) -> bool {
        self.left_out.values().flatten().count() == self.excused
    }

    /// A step that has failed counts as a failure, unless it has added one to `failed_before`.
    pub(super) fn end_step(&mut self, has_passed: bool, failed_before: usize, command: &str) {
        if !has_passed && self.failed() == failed_before {
            self.fail("a step failed, but not in a test", command);
        }
    }

    /// Adds a failure.
    pub(super) fn fail(&mut self, what: &str, command: &str) {
        self.fail_test(what, what, command);
    }

    fn fail_test(&mut self, name: &str, what: &str, command: &str) {
        let excerpt = self.excerpts.take(name);
        self.failures.push(Failure { what: what.to_owned(), command: command.to_owned(), excerpt });
    }

    /// The number of failures so far.
    pub(super) fn failed(&self) -> usize {
        self.failures.len()
    }

    /// Cargo has reported that the binary which `target` selects has failed.
    fn end_binary(&mut self, target: &str) {
        for name in std::mem::take(&mut self.pending) {
            // The name of a documentation test begins with its file, which serves as a filter.
            let filter = name.split(' ').next().unwrap_or_default();
            self.fail(&name, &format!("cargo xtask test {target} {filter}"));
        }
        if !std::mem::take(&mut self.has_reported) {
            let what = "a test binary crashed, so some of its tests may not have run";
            self.fail(what, &format!("cargo xtask test {target}"));
        }
    }
}

impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (why, tests) in &self.left_out {
            writeln!(f, "\nLeft out ({}):\n  {}", why.trim_end(), tests.join("\n  "))?;
        }
        if self.long > 0 {
            let long = self.long;
            writeln!(
                f,
                "\nLeft out to save time: {long} long tests, further seeds, and benches/."
            )?;
            writeln!(f, "--long runs them. So does --complete, which fails for an unmet need.")?;
        }
        if !self.failures.is_empty() {
            writeln!(f, "\nAll failures, with the commands that repeat them; details are above:")?;
        }
        for Failure { what, command, excerpt } in &self.failures {
            writeln!(f, "  {what}\n      {command}")?;
            excerpt.iter().try_for_each(|line| writeln!(f, "      | {line}"))?;
        }
        write!(f, "{} passed, {} failed", self.passed, self.failed())?;
        match self.left_out.values().flatten().count() as u64 + self.long {
            0 => Ok(()),
            count => write!(f, ", {count} skipped"),
        }
    }
}

/// The number before `word` in a summary line.
fn count(line: &str, word: &str) -> u64 {
    let count = line.split_once(word).and_then(|(before, _)| before.rsplit(' ').next());
    count.and_then(|count| count.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell;
    use std::fs;

    #[test]
    fn failures_and_crashes_of_a_real_run_are_listed() {
        let package = tempfile::tempdir().unwrap();
        fs::create_dir(package.path().join("tests")).unwrap();
        for (path, text) in [
            ("Cargo.toml", "[package]\nname = 'p'\nedition = '2024'\n[workspace]"),
            ("tests/a.rs", "#[test] fn good() {} #[test] fn bad() { panic!(\"the cause\") }"),
            (
                "tests/b.rs",
                "#[test] fn early() { panic!() } #[test] fn late() { std::process::abort() }",
            ),
            ("tests/c.rs", "#[test] fn one() {} #[test] fn two() {}"),
            ("tests/d.rs", r#"#[test] #[ignore = "needs root"] fn mounts() {}"#),
        ] {
            fs::write(package.path().join(path), text).unwrap();
        }
        let mut cargo = crate::test::cargo::cargo_test(&["--profile=dev", "--quiet"]);
        cargo.arg("--manifest-path").arg(package.path().join("Cargo.toml"));
        cargo.arg("--target-dir").arg(package.path().join("target"));
        cargo.env("RUST_BACKTRACE", "1");
        let (mut child, output) = shell::spawn(cargo.env("RUST_TEST_THREADS", "1")).unwrap();
        let output = std::io::read_to_string(output).unwrap();
        assert!(!child.wait().unwrap().success());

        let mut results = Results::default();
        output.lines().for_each(|line| results.add_cargo(line));
        let commands: Vec<_> = results.failures.iter().map(|failure| &failure.command).collect();
        let expected = [
            "cargo xtask test --test a bad",
            "cargo xtask test --test b early",
            "cargo xtask test --test b",
        ];
        assert_eq!(commands, expected, "{output}");
        assert!(results.to_string().contains("\n      | the cause\n"), "{results}");
        assert!(results.failures[2].what.contains("crashed"));
        assert!(results.to_string().ends_with("\n3 passed, 3 failed"), "{results}");
        assert_eq!(results.take_ignored(), [("mounts".to_owned(), "needs root".to_owned())]);
        assert!(results.is_complete());
    }

    #[test]
    fn no_test_is_left_out_in_silence() {
        for add in [
            |it: &mut Results| it.add_cargo("test result: ok. 1 passed; 0 failed; 1 ignored"),
            |it: &mut Results| it.add_pytest("=== 1 passed, 1 skipped in 3.21s ===", "pytest"),
        ] {
            let mut results = Results::default();
            add(&mut results);
            assert!(results.take_ignored().is_empty() && !results.is_complete());
            assert!(results.to_string().ends_with("1 passed, 0 failed, 1 skipped"), "{results}");
        }
    }

    /// .ci/run finds the list by this form.
    #[test]
    fn an_excused_test_is_listed_and_excuses_no_other() {
        let mut results = Results::default();
        results.excuse("a::one", "no goldens".to_owned());
        assert!(results.is_complete());
        let expected = "\nLeft out (no goldens):\n  a::one\n0 passed, 0 failed, 1 skipped";
        assert_eq!(results.to_string(), expected);
        results.leave_out("a::two", "no goldens".to_owned());
        assert!(!results.is_complete());
    }

    #[test]
    fn the_last_lines_count_all_lanes_and_name_the_flag_for_long_tests() {
        let mut other = Results::default();
        other.add_pytest("FAILED tests/test_a.py::test_one", "pytest");
        other.add_pytest("=== 1 failed, 5 passed, 2 deselected in 3.21s ===", "pytest");
        other.leave_out("a::one", "no root".to_owned());
        let mut results = Results { passed: 1, ..Results::default() };
        results.add(other);
        results.count_long(10);
        let text = results.to_string();
        assert!(text.contains("12 long tests") && text.contains("--long runs them"), "{text}");
        assert!(text.ends_with("6 passed, 1 failed, 13 skipped"), "{text}");
        assert!(!results.is_complete());
    }

    #[test]
    fn results_of_pytest_are_added_to_those_of_cargo() {
        let mut results = Results::default();
        results.add_cargo("test result: ok. 3 passed; 0 failed; 1 ignored; 0 measured");
        for line in ["____ test_one ____", "_ _ _ _", "    source", "E       the cause"] {
            results.add_pytest(line, "pytest");
        }
        results.add_pytest("FAILED tests/test_a.py::test_one - assert 1 == 2", "pytest");
        results.add_pytest("ERROR tests/test_a.py::test_two", "pytest");
        results.add_pytest("====== 1 failed, 12 passed, 1 error in 3.21s ======", "pytest");
        assert_eq!((results.passed, results.failed()), (15, 2));
        assert!(results.to_string().contains("test_a.py::test_two"));
        assert!(results.to_string().contains("pytest\n      | the cause\n"), "{results}");
    }
}
