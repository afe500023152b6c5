//! The Debian package: the files of packaging/debian, the program, and what the program prints.

use crate::{setup, shell, workspace};
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

const PROGRAM: &str = "usr/bin/pinion";
const SETTINGS: &str = "etc/pinion/pinion.toml";
const MANUAL: &str = "usr/share/man/man1";
const CHANGELOG: &str = "usr/share/doc/pinion/changelog";
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/pinion"),
    ("fish", "usr/share/fish/vendor_completions.d/pinion.fish"),
    ("zsh", "usr/share/zsh/vendor-completions/_pinion"),
];

/// Writes the package of `program` into `folder`.
pub(crate) fn build(program: &Path, folder: &Path) -> Result<()> {
    let name = shell::output(Command::new(program).arg("--version"))?;
    ensure!(name.starts_with("pinion "), "{} is not the program pinion", program.display());
    // Debian sorts a tilde as Cargo sorts the hyphen of a pre-release.
    let version = setup::version(program)?.replace('-', "~");
    let scratch = tempfile::tempdir()?;
    let tree = PackageTree(scratch.path().join("debian/pinion"));
    tree.add_program(program)?;
    tree.add_documents(&version)?;
    tree.write("lib/systemd/system/pinion.service", &source("pinion.service")?)?;
    for schema in git(&["ls-files", "capnp/schema"])?.lines() {
        let text = fs::read_to_string(workspace::root().join(schema))?;
        tree.write(&schema.replace("capnp/schema", "usr/share/pinion/schema"), &text)?;
    }
    tree.add_control()?;
    let mut pack = shell::command("dpkg-deb", ["--root-owner-group", "-Zxz", "--build"]);
    shell::quietly(pack.arg(&tree.0).arg(folder).env("SOURCE_DATE_EPOCH", last_commit("%ct")?))
}

/// The files of the package, in a folder debian/pinion as dpkg's tools expect.
struct PackageTree(PathBuf);

impl PackageTree {
    /// Adds the program with its settings, completions and manual pages.
    fn add_program(&self, program: &Path) -> Result<()> {
        // The names of functions stay, for backtraces and profilers.
        let mut strip = shell::command("strip", ["--strip-debug", "-o"]);
        shell::run(strip.arg(self.prepare_path(PROGRAM)?).arg(program))?;
        // The builder's PINION_ variables must not become the package's settings.
        let print = |arguments: &[&str]| {
            shell::output(Command::new(program).args(arguments).env_clear().current_dir(&self.0))
        };
        self.write(SETTINGS, &print(&["config", "print", "--data-dir", "/var/lib/pinion"])?)?;
        for (shell, path) in COMPLETIONS {
            self.write(path, &print(&["completions", shell])?)?;
        }
        fs::create_dir_all(self.0.join(MANUAL))?;
        print(&["man", "--directory", MANUAL])?;
        self.tool("gzip", &["-9nr", MANUAL]).map(drop)
    }

    fn add_documents(&self, version: &str) -> Result<()> {
        self.write("usr/share/doc/pinion/README.Debian", &source("README.Debian")?)?;
        self.write("usr/share/doc/pinion/copyright", &copyright()?)?;
        let entry = last_commit("  * Build of commit %h.%n%n -- @MAINTAINER@  %cD")?;
        let entry = entry.replace("@MAINTAINER@", &maintainer());
        let changes = format!("pinion ({version}) unstable; urgency=medium\n\n{entry}\n");
        self.write(CHANGELOG, &changes)?;
        self.tool("gzip", &["-9n", CHANGELOG]).map(drop)
    }

    /// Adds the folder DEBIAN, which describes all that was added before.
    fn add_control(&self) -> Result<()> {
        let files = self.tool("find", &["lib", "usr", "-type", "f"])?;
        let mut files: Vec<_> = files.lines().collect();
        files.sort_unstable();
        self.write("DEBIAN/md5sums", &self.tool("md5sum", &files)?)?;
        self.write("DEBIAN/conffiles", &format!("/{SETTINGS}\n"))?;
        for script in ["postinst", "prerm", "postrm"] {
            let path = format!("DEBIAN/{script}");
            self.write(&path, &source(script)?)?;
            fs::set_permissions(self.0.join(path), fs::Permissions::from_mode(0o755))?;
        }
        let control = source("control")?.replace("@MAINTAINER@", &maintainer());
        self.write("../control", &control)?;
        let top = self.0.join("../..");
        let mut libraries = Command::new("dpkg-shlibdeps");
        shell::quietly(libraries.arg(self.0.join(PROGRAM)).current_dir(&top))?;
        let changes = format!("-ldebian/pinion/{CHANGELOG}.gz");
        let mut describe = shell::command("dpkg-gencontrol", ["-Pdebian/pinion", &changes]);
        shell::quietly(describe.current_dir(top))
    }

    /// The full path of a new file, whose folder this makes.
    fn prepare_path(&self, path: &str) -> Result<PathBuf> {
        let path = self.0.join(path);
        fs::create_dir_all(path.parent().unwrap_or(&self.0))?;
        Ok(path)
    }

    fn write(&self, path: &str, text: &str) -> Result<()> {
        fs::write(self.prepare_path(path)?, text).with_context(|| format!("cannot write {path}"))
    }

    /// Runs a program in the tree, and returns what it prints.
    fn tool(&self, program: &str, arguments: &[&str]) -> Result<String> {
        shell::output(Command::new(program).args(arguments).current_dir(&self.0))
    }
}

/// Pinion's licence, and those of the libraries in the program.
fn copyright() -> Result<String> {
    let mut list = shell::cargo(["tree", "--locked", "--package", "pinion", "--prefix", "none"]);
    list.args(["--edges", "normal,no-proc-macro", "--format", "  {p}: {l}"]);
    let list = shell::output(&mut list)?.replace(" (*)", "");
    let crates: BTreeSet<_> = list.lines().filter(|line| !line.starts_with("  pinion")).collect();
    let uplot =
        fs::read_to_string(workspace::root().join("pinion/console/src/assets/uplot/LICENSE"))?;
    let text = source("copyright")?.replace("@CRATES@", &Vec::from_iter(crates).join("\n"));
    Ok(text.replace("@UPLOT@", uplot.trim()))
}

fn source(name: &str) -> Result<String> {
    let path = workspace::root().join("packaging/debian").join(name);
    fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
}

/// The person who builds the package, from the variables that Debian's tools read.
fn maintainer() -> String {
    let read = |name, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
    format!("{} <{}>", read("DEBFULLNAME", "Local build"), read("DEBEMAIL", "root@localhost"))
}

fn last_commit(format: &str) -> Result<String> {
    git(&["log", "-1", &format!("--pretty=format:{format}")])
}

fn git(arguments: &[&str]) -> Result<String> {
    shell::output(Command::new("git").args(arguments).current_dir(workspace::root()))
}
