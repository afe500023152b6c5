//! The tests of tests/long.txt, which `cargo xtask test` runs only with `--long` or `--complete`.

use crate::workspace;
use anyhow::{Context as _, Result, ensure};

const FILE: &str = "tests/long.txt";

/// The tests that a run leaves out to save time. The default is none.
#[derive(Default)]
pub(super) struct LongTests {
    /// Whole names.
    pub(super) of_libtest: Vec<String>,
    /// The beginnings of node ids, with paths from the workspace's root.
    of_pytest: Vec<String>,
}

impl LongTests {
    pub(super) fn load() -> Result<Self> {
        Ok(Self::parse(&std::fs::read_to_string(workspace::root().join(FILE)).context(FILE)?))
    }

    fn parse(text: &str) -> Self {
        let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let (of_pytest, of_libtest) = lines.map(str::to_owned).partition(|it| it.contains(".py"));
        Self { of_libtest, of_pytest }
    }

    /// Fails unless each name is that of one test in `listed`, the output of libtest's `--list`.
    pub(super) fn check(&self, listed: &str) -> Result<()> {
        let tests: Vec<_> = listed.lines().filter_map(|it| it.strip_suffix(": test")).collect();
        for name in &self.of_libtest {
            let count = tests.iter().filter(|test| *test == name).count();
            ensure!(count == 1, "{FILE} lists {name}, but {count} tests have that name");
        }
        Ok(())
    }

    /// Whether pytest leaves out all tests whose ids begin with `prefix`.
    pub(super) fn covers(&self, prefix: &str) -> bool {
        self.of_pytest.iter().any(|long| prefix.starts_with(long))
    }

    pub(super) fn libtest_arguments(&self) -> impl Iterator<Item = &str> {
        ["--exact"].into_iter().chain(self.of_libtest.iter().flat_map(|name| ["--skip", name]))
    }

    pub(super) fn pytest_arguments(&self) -> impl Iterator<Item = &str> {
        ["--rootdir=."].into_iter().chain(self.of_pytest.iter().flat_map(|id| ["--deselect", id]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_must_be_that_of_one_test() {
        let long = LongTests::parse("# A comment.\n\na::one\ntests/test_a.py::test_b\n");
        long.check("a::one: test\na::one_more: test\n").unwrap();
        assert!(long.check("a::renamed: test\n").unwrap_err().to_string().contains("0 tests"));
        assert!(long.check("a::one: test\na::one: test\n").is_err());
        assert!(long.covers("tests/test_a.py::test_b[go") && !long.covers("tests/test_a.py"));
    }

    #[test]
    fn no_row_of_the_course_is_left_out() {
        for name in LongTests::load().unwrap().of_libtest {
            assert!(!name.contains("::test_"), "{name}");
        }
    }
}
