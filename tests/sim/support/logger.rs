//! The log of simulated stores. `PINION_SIM_LOG=1` prints it, for looking at one seed.
//!
//! The arguments of a record may allocate, and an allocation takes time on a simulated processor.
//! `log` evaluates them only up to its level, which is global. So the level is fixed before any
//! test begins, and a seed takes the same course whatever is printed and whichever tests run.

use std::cell::RefCell;
use std::sync::LazyLock;

#[used]
#[cfg_attr(target_os = "linux", unsafe(link_section = ".init_array"))]
#[cfg_attr(target_os = "macos", unsafe(link_section = "__DATA,__mod_init_func"))]
static INSTALL: extern "C" fn() = install;

static IS_PRINTED: LazyLock<bool> = LazyLock::new(|| std::env::var_os("PINION_SIM_LOG").is_some());

thread_local! {
    static KEPT: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// The warnings that the stores of this simulation log while something runs.
pub(crate) async fn logged_during(work: impl Future<Output = ()>) -> Vec<String> {
    KEPT.set(Some(Vec::new()));
    work.await;
    KEPT.take().unwrap_or_default()
}

extern "C" fn install() {
    log::set_logger(&Logger).expect("the tests have no other logger");
    log::set_max_level(log::LevelFilter::Debug);
}

struct Logger;

impl log::Log for Logger {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        let _paused = pinion_runtime::sim::meter::pause();
        if record.level() <= log::Level::Warn {
            KEPT.with_borrow_mut(|kept| kept.as_mut().map(|it| it.push(record.args().to_string())));
        }
        if *IS_PRINTED {
            let index = pinion_runtime::sim::whereabouts().unwrap_or_default();
            eprintln!("{index} {} {}", record.level(), record.args());
        }
    }

    fn flush(&self) {}
}

#[test]
fn the_arguments_of_a_record_are_evaluated_although_no_test_has_asked_for_a_log() {
    let evaluated = std::cell::Cell::new(0);
    let argument = || evaluated.replace(evaluated.get() + 1);
    log::debug!("{}", argument());
    log::warn!("{}", argument());
    assert_eq!(evaluated.get(), 2);
}
