//! The bytes that `import txn --per-region` logs for a shuffled file, beside a sorted one.

use super::{ACCOUNTS, CallersArguments, start_store};
use crate::bounds::{Bound, Verdicts};
use crate::{data_folder, metrics, shell};
use anyhow::Result;
use std::path::Path;
use std::process::Command;

pub(super) const ROW: &str = "import";
const REGIONS: usize = 48;

pub(super) fn account(number: usize) -> String {
    format!("account/{number:05}")
}

/// The command that imports the file which is added to it.
pub(super) fn command(pinion: &Path, address: &str) -> Command {
    let mut command: Command = Command::new(pinion);
    command.args(["import", "txn", "--connect", address]);
    command
}

pub(super) fn write_accounts(
    file: &Path,
    numbers: impl IntoIterator<Item = usize>,
    value: &str,
) -> Result<()> {
    let rows = numbers.into_iter().map(|number| format!("{},{value}\n", account(number)));
    Ok(std::fs::write(
        file,
        std::iter::once("key,value\n".to_owned()).chain(rows).collect::<String>(),
    )?)
}

pub(super) fn run(
    arguments: &CallersArguments,
    pinion: &Path,
    verdicts: &mut Verdicts,
) -> Result<()> {
    let logged_bytes = |is_shuffled: bool| -> Result<f64> {
        let data: tempfile::TempDir = data_folder(arguments.directory.as_deref())?;
        let mut numbers: Vec<usize> = (0..ACCOUNTS).collect();
        if is_shuffled {
            fastrand::Rng::with_seed(1).shuffle(&mut numbers);
        }
        let file = data.path().join("accounts.csv");
        write_accounts(&file, numbers, &"v".repeat(100))?;
        let status = metrics::free_address()?;
        let folder = data.path().join("store");
        let flags: [&str; 2] = ["--status", &status];
        let (_server, address) =
            start_store(pinion, (arguments.server_cpu, &flags), &folder, REGIONS)?;
        let logged = || metrics::read(&status, "pinion_log_written_bytes_total");
        let before: f64 = logged()?;
        shell::output(
            command(pinion, &address).args(is_shuffled.then_some("--per-region")).arg(file),
        )?;
        Ok(logged()? - before)
    };
    let name = format!("{ROW}, {REGIONS} regions: logged bytes, shuffled / sorted");
    verdicts.add(name, logged_bytes(true)? / logged_bytes(false)?, Bound::new(1.15, 1.0));
    Ok(())
}
