//! Runs the statements of a shell, and keeps its open transaction.

use super::statement::Statement;
use crate::commands::txn::{self, Step, TxnRequest};
use crate::commands::{lease, raw};
use anyhow::{Context as _, bail, ensure};
use pinion_bulk::scan::print_pages;
use pinion_client::{At, Error, Scan, Transaction, TxnRange};
use pinion_console::connection::ConnectArguments;
use pinion_console::exit;
use pinion_console::failure::{Failure, warn};
use pinion_console::printer::{Output, json_line, line};
use pinion_console::signals::Signals;
use pinion_console::text::{Notation, after};
use pinion_types::ColumnFamily;
use serde_json::json;
use std::collections::BTreeMap;
use std::process::ExitCode;

/// A connection, and the transaction that is open on it.
pub(super) struct Session {
    connection: ConnectArguments,
    call: txn::TxnContext,
    state: State,
}

enum State {
    Idle,
    Open(Box<Open>),
    /// The transaction has ended with an error. The statements that were meant for it must not run
    /// as transactions of their own.
    Failed,
}

struct Open {
    transaction: Transaction,
    /// For each key that it changes, the bytes of the key and its change.
    written: BTreeMap<Vec<u8>, usize>,
}

impl Session {
    pub(super) async fn open(
        connection: ConnectArguments,
        notation: Notation,
    ) -> anyhow::Result<Self> {
        let call = txn::TxnContext::open(&connection, notation).await?;
        Ok(Self { connection, call, state: State::Idle })
    }

    /// Rolls the open transaction back, and waits until no locks are left.
    pub(super) async fn close(mut self) {
        self.state = State::Idle;
        self.call.finish_cleanups().await;
    }

    pub(super) fn is_in_transaction(&self) -> bool {
        !matches!(self.state, State::Idle)
    }

    pub(super) fn prompt(&self) -> String {
        match &self.state {
            State::Idle => "pinion> ".to_owned(),
            State::Failed => "pinion (txn failed)> ".to_owned(),
            State::Open(open) => match (open.written.len(), open.written.values().sum::<usize>()) {
                (0, _) => "pinion (txn)> ".to_owned(),
                (1, bytes) => format!("pinion (txn: 1 key, {bytes} B)> "),
                (keys, bytes) => format!("pinion (txn: {keys} keys, {bytes} B)> "),
            },
        }
    }

    /// Runs a statement and prints its answer. A key that is not there is no error.
    pub(super) async fn run(&mut self, statement: Statement) -> anyhow::Result<()> {
        statement.check_context(self.is_in_transaction())?;
        let uses_transaction = statement.uses_transaction();
        let Err(error) = self.dispatch(statement).await else { return Ok(()) };
        if let State::Open(open) = &self.state
            && uses_transaction
            && open.has_ended(&error).await
        {
            self.state = State::Failed;
        }
        Err(txn::explain(error, &self.connection, self.call.printer.notation))
    }

    /// Like [`Self::run`], but a signal cancels the statement, and with it the open transaction.
    pub(super) async fn run_or_cancel(
        &mut self,
        statement: Statement,
        signals: &Signals,
    ) -> anyhow::Result<()> {
        let may_write = statement.may_write();
        if let Ok(done) = signals.cancel(self.run(statement)).await {
            return done;
        }
        if self.is_in_transaction() {
            self.state = State::Failed;
            bail!("interrupted; the transaction has failed, and `rollback` ends it");
        }
        ensure!(!may_write, "interrupted; it is not known whether the change was made");
        bail!("interrupted")
    }

    async fn dispatch(&mut self, statement: Statement) -> anyhow::Result<()> {
        match (statement, &mut self.state) {
            (Statement::Exit, _) => {}
            (Statement::Help(text), _) => line(text.trim_end().as_bytes())?,
            (Statement::Begin(options), _) => {
                let transaction = self.call.client.begin(self.call.options.clone()).await?;
                transaction.set_serializable(options.serializable);
                transaction.set_pessimistic(options.pessimistic);
                self.state = State::Open(Box::new(Open { transaction, written: BTreeMap::new() }));
            }
            (Statement::Rollback, _) => self.state = State::Idle,
            (Statement::Commit, _) => self.commit().await?,
            (Statement::Raw(family, request), _) => self.run_raw(family, request).await?,
            (Statement::Txn(request), State::Idle) => drop(self.call.run(request).await?),
            (Statement::Txn(request), State::Open(open)) => open.run(request, &self.call).await?,
            (Statement::Within(step), State::Open(open)) => open.play(step).await?,
            (Statement::Lock(key), State::Open(open)) => {
                // Each error of a lock ends the transaction.
                let locked = open.transaction.lock(&[&key]).await;
                let value = locked.inspect_err(|_| self.state = State::Failed)?.remove(0);
                let _ = self.call.printer.value(&key, value.as_deref(), false)?;
            }
            (Statement::LockFree(range), State::Open(open)) => {
                let locked = open.transaction.lock_free(&range).await;
                let pairs = locked.inspect_err(|_| self.state = State::Failed)?;
                if pairs.is_empty() {
                    warn("the range has no free key");
                }
                let pairs = pairs.iter().map(|(key, value)| (&key[..], &value[..]));
                self.call.printer.pairs(pairs, false)?;
            }
            (Statement::Lease(command), _) => lease::answer(&self.call, command).await?,
            (
                Statement::Txn(_)
                | Statement::LockFree(_)
                | Statement::Within(_)
                | Statement::Lock(_),
                _,
            ) => {
                bail!("the transaction has failed; `rollback` ends it")
            }
        }
        Ok(())
    }

    async fn commit(&mut self) -> anyhow::Result<()> {
        let State::Open(open) = std::mem::replace(&mut self.state, State::Idle) else {
            bail!("the transaction had failed, and nothing was changed");
        };
        let commit_ts = open.transaction.commit().await.context("the commit failed")?;
        match self.connection.output {
            Output::Plain => line(format!("committed at {commit_ts}").as_bytes()),
            Output::Json => json_line(&json!({
                "committed": commit_ts.0,
                "committed_string": commit_ts.0.to_string(),
            })),
        }
    }

    async fn run_raw(&self, family: ColumnFamily, request: raw::RawRequest) -> anyhow::Result<()> {
        let (client, printer) = (self.call.client.clone(), self.call.printer.clone());
        let is_write = request.is_write();
        let status = raw::RawContext { client, printer, family }.run(request).await?;
        if is_write && status != ExitCode::SUCCESS {
            bail!(Failure::new(exit::NOT_FOUND, "the key does not have the expected value"));
        }
        Ok(())
    }

    /// The first keys with a prefix: raw ones of a family, or else transactional ones. The open
    /// transaction does not count them as read.
    pub(super) async fn keys(
        &self,
        family: Option<ColumnFamily>,
        prefix: &[u8],
        limit: usize,
    ) -> Result<Vec<Vec<u8>>, Error> {
        let (client, end) = (&self.call.client, after(prefix).unwrap_or_default());
        if let Some(family) = family {
            let start = prefix.to_vec();
            let scan = Scan { family, start, end, limit, keys_only: true, ..Scan::default() };
            let page = client.scan(scan).await?;
            return Ok(page.pairs.iter().map(|(key, _)| key.to_vec()).collect());
        }
        let range = TxnRange::new(prefix, &end).keys_only(true).limit(limit);
        let page = client.snapshot(At::Now).await?.scan_page(&range).await?;
        let mut keys: Vec<_> = page.pairs.into_iter().map(|pair| pair.key).collect();
        if let State::Open(open) = &self.state {
            keys.extend(open.written.keys().filter(|key| key.starts_with(prefix)).cloned());
        }
        Ok(keys)
    }
}

impl Open {
    /// Whether the transaction cannot commit after this error of one of its calls.
    async fn has_ended(&self, error: &anyhow::Error) -> bool {
        // A pessimistic get may have failed to lock. Each later lock fails then, even of no keys.
        error.downcast_ref().is_some_and(Error::is_retryable)
            || self.transaction.lock(&[b""; 0]).await.is_err()
    }

    async fn run(&mut self, request: TxnRequest, call: &txn::TxnContext) -> anyhow::Result<()> {
        let printer = &call.printer;
        match request {
            TxnRequest::Get { key, at, .. } if at.is_default() => {
                let value = self.transaction.get(&key).await?;
                // A missing key does not end the session.
                let _ = printer.value(&key, value.as_deref(), false)?;
            }
            TxnRequest::Scan { range, limit, keys_only, at } if at.is_default() => {
                let page = async |range: &TxnRange| self.transaction.scan_page(range).await;
                print_pages(page, printer, range, limit, keys_only).await?;
            }
            TxnRequest::Run(steps) => {
                for step in steps {
                    self.play(step).await?;
                }
            }
            other => drop(call.run(other).await?),
        }
        Ok(())
    }

    async fn play(&mut self, step: Step) -> anyhow::Result<()> {
        step.play(&self.transaction).await?;
        if let Some((key, bytes)) = step.change() {
            self.written.insert(key.to_vec(), key.len() + bytes);
        }
        Ok(())
    }
}
