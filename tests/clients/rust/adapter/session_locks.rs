//! The requests about locks that use the adapter's lease.

use crate::words::{bytes, time};
use anyhow::{Context as _, Result, bail};
use pinion_client::{Client, Error, LeaseId, Lock, LockOptions};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The locks by their labels.
#[derive(Default)]
pub(crate) struct SessionLocks(RefCell<BTreeMap<String, Rc<Lock>>>);

impl SessionLocks {
    pub(crate) async fn play(
        &self,
        client: &Client,
        lease: LeaseId,
        words: &[&str],
    ) -> Result<Vec<String>> {
        match *words {
            ["session-lock", label, name, wait] => {
                let options = LockOptions::default().lease(lease).wait(time(wait)?);
                let lock = match client.lock(&bytes(name)?, options).await {
                    Err(Error::LockHeld(_)) => return Ok(vec!["held".to_owned()]),
                    lock => lock?,
                };
                let fence = lock.fence();
                self.0.borrow_mut().insert(label.to_owned(), Rc::new(lock));
                return Ok(vec![fence.to_string()]);
            }
            ["session-proclaim", label, value] => self.get(label)?.proclaim(&bytes(value)?).await?,
            ["session-lost", label] => self.get(label)?.lease().lost().await,
            ["session-unlock", label] => {
                let lock = self.0.borrow_mut().remove(label);
                if let Some(lock) = lock {
                    Rc::into_inner(lock).context("the lock is in use")?.release().await?;
                }
            }
            _ => bail!("unknown request {:?}", words.first()),
        }
        Ok(Vec::new())
    }

    pub(crate) fn get(&self, label: &str) -> Result<Rc<Lock>> {
        self.0.borrow().get(label).cloned().context("no lock has this label")
    }

    pub(crate) fn clear(&self) {
        self.0.take();
    }
}
