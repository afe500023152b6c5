//! The references of the clients, each made by the usual generator of its language.
//!
//! A generator that cannot be installed leaves a note on the site. One that fails ends the build.

use super::book::Book;
use super::{Apis, go};
use crate::test::clients;
use crate::{setup, shell, workspace};
use anyhow::{Context, Result};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

const PAGE: &str = "docs/clients/api.md";
/// The list of references replaces this comment of [`PAGE`].
const MARKER: &str = "<!-- references -->";
/// The generator needs the API of version 6 of the compiler, which version 7 does not have.
const TYPEDOC_PACKAGES: [&str; 3] = ["typedoc@0.28.20", "typescript@6.0.3", "@types/node@26.6.13"];

struct Generator {
    language: &'static str,
    tool: &'static str,
    /// Returns the program that makes the reference.
    install: fn() -> Result<PathBuf>,
    output: Output,
}

enum Output {
    /// `write` makes a folder of HTML, whose first page is `entry`.
    Html { folder: &'static str, entry: &'static str, write: fn(&Path, &Path) -> Result<()> },
    /// `text` returns a page of the book.
    Markdown { page: &'static str, text: fn(&Path) -> Result<String> },
}

const GENERATORS: [Generator; 5] = [
    Generator {
        language: "Rust",
        tool: "rustdoc",
        install: || Ok("cargo".into()),
        output: Output::Html { folder: "rust", entry: "pinion_client/index.html", write: rustdoc },
    },
    Generator {
        language: "Python",
        tool: "pdoc",
        install: || setup::python("xtask/site/requirements.txt"),
        output: Output::Html { folder: "python", entry: "pinion_kv.html", write: pdoc },
    },
    Generator {
        language: "Go",
        tool: "Go",
        install: || install_program("go", "go-nocgo", "golang-go"),
        output: Output::Markdown { page: "go.md", text: go::reference },
    },
    Generator {
        language: "TypeScript",
        tool: "TypeDoc",
        install: install_typedoc,
        output: Output::Html { folder: "typescript", entry: "index.html", write: typedoc },
    },
    Generator {
        language: "C++",
        tool: "Doxygen",
        install: || install_program("doxygen", "doxygen", "doxygen"),
        output: Output::Html { folder: "cpp", entry: "namespacepinion.html", write: doxygen },
    },
];

/// Adds the references to `book`. Their HTML goes into `pages`, from where mdBook copies it.
pub(super) fn add(book: &mut Book, pages: &Path, apis: Apis) -> Result<()> {
    let list = match apis {
        Apis::Included => generate(book, pages)?,
        Apis::LeftOut => "**This copy of the site was built without the references.**".to_owned(),
    };
    book.fill(Path::new(PAGE), MARKER, &list)
}

/// Returns the list of links to the references.
fn generate(book: &mut Book, pages: &Path) -> Result<String> {
    let generated = Path::new("generated");
    std::fs::create_dir_all(pages.join(generated))?;
    let mut list = String::new();
    for Generator { language, tool, install, output } in GENERATORS {
        let program = match install() {
            Ok(program) => program,
            Err(error) => {
                eprintln!("warning: the site has no reference for {language}: {error:#}");
                writeln!(list, "- {language} is left out, because {tool} could not be installed.")?;
                continue;
            }
        };
        let entry = match output {
            Output::Html { folder, entry, write } => {
                write(&program, &pages.join(generated).join(folder))?;
                generated.join(folder).join(entry)
            }
            Output::Markdown { page, text } => {
                book.add_under(Path::new(PAGE), language, generated.join(page), text(&program)?)?;
                generated.join(page)
            }
        };
        writeln!(list, "- [The API for {language}](../../{})", entry.display())?;
    }
    Ok(list)
}

/// The program on the path, or that of a package of conda-forge, or else of Debian.
fn install_program(name: &str, conda: &str, debian: &str) -> Result<PathBuf> {
    if !shell::succeeds(&mut shell::command("sh", ["-c", r#"command -v "$0""#, name])) {
        if let Some(prefix) = setup::conda(conda) {
            return Ok(prefix.join("bin").join(name));
        }
        setup::debian(&[debian])?;
    }
    Ok(name.into())
}

/// Runs at the repository's root. The path gets the program's folder, where it finds its helpers.
pub(super) fn command(program: &Path) -> Result<Command> {
    let mut command = shell::command(program.to_str().context("the path is not UTF-8")?, []);
    command.current_dir(workspace::root());
    if let Some(folder) = program.parent().filter(|folder| folder.is_absolute()) {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let folders = std::iter::once(folder.to_owned()).chain(std::env::split_paths(&path));
        command.env("PATH", std::env::join_paths(folders)?);
    }
    Ok(command)
}

/// A folder that a generator keeps between builds.
fn cache(name: &str) -> Result<PathBuf> {
    Ok(std::path::absolute(workspace::target().join("site-tools").join(name))?)
}

/// rustdoc merges all crates that it finds in its folder, so this has a target folder of its own.
fn rustdoc(cargo: &Path, output: &Path) -> Result<()> {
    let target = cache("rust")?;
    let mut doc = command(cargo)?;
    doc.args(["doc", "--no-deps", "--package", "pinion-client", "--profile", "xtask"]);
    shell::run(doc.arg("--target-dir").arg(&target))?;
    shell::quietly(shell::command("cp", ["-R"]).arg(target.join("doc")).arg(output))?;
    // The pages for help and settings link to an index, which stable rustdoc does not write.
    let index = r#"<meta http-equiv="refresh" content="0; url=pinion_client/index.html">"#;
    std::fs::write(output.join("index.html"), index)?;
    // Comments that come from dependencies link to items that are not here, and rustdoc leaves
    // their Rust paths as addresses. `dispatcher` is a module of the crate tracing.
    unlink(output, r"\w+::|dispatcher#")
}

fn pdoc(python: &Path, output: &Path) -> Result<()> {
    let mut pdoc = command(python)?;
    pdoc.args(["-B", "-m", "pdoc", "pinion_kv", "pinion_kv.tuple", "--no-show-source"]);
    pdoc.args(["--template-directory", "xtask/site"]);
    shell::quietly(pdoc.arg("--output-directory").arg(output).env("PYTHONPATH", "python"))
}

/// Returns npm, which runs TypeDoc.
fn install_typedoc() -> Result<PathBuf> {
    clients::set_up_language("typescript")?;
    let npm = PathBuf::from("npm");
    let mut install = command(&npm)?;
    clients::add_conda_programs(&mut install)?;
    install.args(["install", "--ignore-scripts", "--prefer-offline", "--no-audit", "--no-fund"]);
    install.args(["--engine-strict", "--prefix"]).arg(cache("typescript")?);
    shell::quietly(install.args(TYPEDOC_PACKAGES))?;
    Ok(npm)
}

fn typedoc(npm: &Path, output: &Path) -> Result<()> {
    let tools = cache("typescript")?;
    let package = workspace::root().join("typescript");
    let settings = serde_json::json!({
        "entryPoints": [package.join("src/index.ts")],
        "tsconfig": package.join("tsconfig.build.json"),
        "compilerOptions": { "types": ["node"], "typeRoots": [tools.join("node_modules/@types")] },
        "disableSources": true,
        "excludeExternals": true,
        "readme": "none",
        "out": output,
    });
    std::fs::write(tools.join("typedoc.json"), settings.to_string())?;
    let mut exec = command(npm)?;
    clients::add_conda_programs(&mut exec)?;
    shell::quietly(exec.args(["exec", "--offline", "typedoc"]).current_dir(tools))
}

fn doxygen(program: &Path, output: &Path) -> Result<()> {
    let mut doxygen = command(program)?;
    shell::quietly(doxygen.arg("xtask/site/Doxyfile").env("PINION_DOXYGEN_OUTPUT", output))?;
    // A short index links to initial letters for which it has no headings.
    unlink(output, "#index_")
}

/// Turns links into text if their addresses begin with the regular expression `start`.
fn unlink(folder: &Path, start: &str) -> Result<()> {
    let script = format!(r#"s/(<a[^>]*) href="({start})[^"]*"/\1/g"#);
    let mut find = shell::command("find", [".", "-name", "*.html", "-exec"]);
    find.args(["sed", "-E", "-i", &script, "{}", "+"]).env("LC_ALL", "C");
    shell::quietly(find.current_dir(folder))
}
