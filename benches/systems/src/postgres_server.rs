//! Installs PostgreSQL, and runs a server with a table of accounts.

use crate::server::{Server, free_port, fresh};
use crate::{setup, shell, stores};
use anyhow::{Context as _, Result};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// As wide as our accounts: 100 bytes.
const TABLE: &str = "\
CREATE TABLE accounts (id int PRIMARY KEY, balance bigint NOT NULL, filler char(84) NOT NULL);
CREATE FUNCTION transfer(source int, target int) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE accounts SET balance = balance - 1 WHERE id = source;
    UPDATE accounts SET balance = balance + 1 WHERE id = target;
END $$;
";
pub(super) const USER: &str = "postgres";

/// An installation of PostgreSQL.
pub(super) struct Postgres {
    programs: PathBuf,
    /// The server refuses to run as root. These are the user and the group that it gets instead.
    owner: Option<(u32, u32)>,
}

impl Postgres {
    /// Installs the build of conda-forge, or else Debian's.
    pub(super) fn install() -> Result<Self> {
        if let Some(prefix) = setup::conda("postgresql") {
            let postgres = Self::at(prefix.join("bin"))?;
            if shell::succeeds(postgres.program("initdb").arg("--version")) {
                return Ok(postgres);
            }
            eprintln!("warning: PostgreSQL's user cannot run the programs in {}", prefix.display());
        }
        setup::debian(&["postgresql"])?;
        Self::at(debian_programs()?)
    }

    fn at(programs: PathBuf) -> Result<Self> {
        let user = if shell::succeeds(&mut shell::command("id", [USER])) { USER } else { "nobody" };
        let id = |flag| -> Result<u32> {
            Ok(shell::output(&mut shell::command("id", [flag, user]))?.trim().parse()?)
        };
        let owner = if setup::is_root()? { Some((id("-u")?, id("-g")?)) } else { None };
        Ok(Self { programs, owner })
    }

    pub(super) fn program(&self, name: &str) -> Command {
        let mut command = Command::new(self.programs.join(name));
        if let Some((user, group)) = self.owner {
            command.uid(user).gid(group);
        }
        command
    }

    /// Makes an empty folder that the programs may write to.
    pub(super) fn fresh(&self, directory: &Path) -> Result<()> {
        fresh(directory)?;
        Ok(std::os::unix::fs::chown(directory, self.owner.map(|(user, _)| user), None)?)
    }

    pub(super) fn version(&self) -> Result<String> {
        setup::version(&self.programs.join("postgres"))
    }

    /// Starts a server with new data in `directory`. It has the accounts from 0 to `last_account`.
    pub(super) fn start(&self, directory: &Path, last_account: u64) -> Result<Database> {
        self.fresh(directory)?;
        let data = directory.join("data");
        let mut init = self.program("initdb");
        shell::output(init.args(["--auth", "trust", "--username", USER, "--pgdata"]).arg(&data))?;
        let port = free_port()?;
        let mut command = self.program("postgres");
        command.arg("-D").arg(&data);
        for setting in [
            &format!("port={port}"),
            "listen_addresses=127.0.0.1",
            "unix_socket_directories=",
            "synchronous_commit=on",
            "shared_buffers=1GB",
            "max_connections=200",
        ] {
            command.args(["-c", setting]);
        }
        let server = Server::spawn(command.stdout(Stdio::null()).stderr(Stdio::null()))?;
        let mut stop = self.program("pg_ctl");
        stop.args(["stop", "--mode", "immediate", "--pgdata"]).arg(&data);
        let database = Database { server, port, stop };
        let sql = |text: &str| {
            let mut psql = self.program("psql");
            psql.args(["--no-psqlrc", "--quiet", "--host", "127.0.0.1"]);
            psql.args(["--username", USER, "--port", &database.port, "--set", "ON_ERROR_STOP=1"]);
            psql.args(["--command", text]);
            psql
        };
        stores::wait("PostgreSQL serves", || shell::succeeds(&mut sql("SELECT 1")))?;
        shell::output(&mut sql(TABLE))?;
        let ids = format!("generate_series(0, {last_account})");
        shell::output(&mut sql(&format!("INSERT INTO accounts SELECT id, 0, '' FROM {ids} id")))?;
        shell::output(&mut sql("VACUUM ANALYZE accounts"))?;
        Ok(database)
    }
}

/// A running server.
pub(super) struct Database {
    pub(super) server: Server,
    pub(super) port: String,
    stop: Command,
}

impl Drop for Database {
    fn drop(&mut self) {
        // Killing the server would leave its child processes behind.
        shell::succeeds(&mut self.stop);
    }
}

/// The folder of Debian's programs, which are not on the path.
fn debian_programs() -> Result<PathBuf> {
    let mut versions: Vec<PathBuf> = std::fs::read_dir("/usr/lib/postgresql")?
        .map(|entry| Ok(entry?.path().join("bin")))
        .collect::<Result<_>>()?;
    versions.retain(|path| path.join("initdb").exists());
    versions.sort();
    versions.pop().context("there is no initdb below /usr/lib/postgresql")
}
