//! Running other programs: each is shown before it runs, and one that fails ends the task.

use anyhow::{Context, Result, bail};
use std::io::PipeReader;
use std::process::{Child, Command, Stdio};

/// A command with its program and arguments.
pub fn command<const N: usize>(program: &str, arguments: [&str; N]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments);
    // Cargo sets these for this program. The build script of `ring` watches them, so a build by a
    // task and one by hand would each compile all that depends on it again.
    let is_own = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_own)) {
        command.env_remove(name);
    }
    command
}

/// `cargo` with these arguments, at the root of the workspace, with the toolchain and the settings
/// that the tree pins.
pub fn cargo<const N: usize>(arguments: [&str; N]) -> Command {
    let mut command = command("cargo", arguments);
    command.current_dir(crate::workspace::root());
    command
}

/// Runs `command` and fails unless it succeeds.
pub fn run(command: &mut Command) -> Result<()> {
    let line = show(command);
    eprintln!("$ {line}");
    let status = command.status().with_context(|| format!("cannot run `{line}`"))?;
    if !status.success() {
        bail!("`{line}` failed: {status}");
    }
    Ok(())
}

/// Whether `command` succeeds; its output is not shown.
pub fn succeeds(command: &mut Command) -> bool {
    command
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}

/// Runs `command`, and shows its standard error only if it fails.
pub fn quietly(command: &mut Command) -> Result<()> {
    let line = show(command);
    let output = command.output().with_context(|| format!("cannot run `{line}`"))?;
    if !output.status.success() {
        bail!("`{line}` failed: {}\n{}", output.status, String::from_utf8_lossy(&output.stderr));
    }
    Ok(())
}

/// What `command` prints; fails unless it succeeds.
pub fn output(command: &mut Command) -> Result<String> {
    let line = show(command);
    let output = command
        .stderr(Stdio::inherit())
        .output()
        .with_context(|| format!("cannot run `{line}`"))?;
    if !output.status.success() {
        bail!("`{line}` failed: {}", output.status);
    }
    String::from_utf8(output.stdout).with_context(|| format!("`{line}` printed what is not UTF-8"))
}

/// Starts `command` with its standard output and standard error in one pipe, which keeps their
/// order.
pub fn spawn(command: &mut Command) -> Result<(Child, PipeReader)> {
    let (reader, writer) = std::io::pipe()?;
    let child = command.stdout(writer.try_clone()?).stderr(writer).spawn();
    // The reader sees the end only when `command` has dropped its copies of the writer.
    command.stdout(Stdio::null()).stderr(Stdio::null());
    Ok((child.with_context(|| format!("cannot run `{}`", show(command)))?, reader))
}

/// The command as one would type it.
pub fn show(command: &Command) -> String {
    let mut line = String::new();
    for (name, value) in command.get_envs() {
        if let Some(value) = value {
            line.push_str(&name.to_string_lossy());
            line.push('=');
            line.push_str(&value.to_string_lossy());
            line.push(' ');
        }
    }
    line.push_str(&command.get_program().to_string_lossy());
    for argument in command.get_args() {
        line.push(' ');
        line.push_str(&argument.to_string_lossy());
    }
    line
}
