//! Random sequences of writes, backups, followers, prunes, kills, lost files and going back to a
//! copy of the store's disk. Each restore gives a state that the cluster had, and the one that was
//! asked for, or it fails with the cause.

mod checker;

use super::{Client, Cluster, Pairs, SECOND, key, noise, raw, transactional};
use crate::support::destination::{Files, MemoryDestination};
use crate::support::seeds;
use crate::support::store::limits;
use checker::{BackupHistory, RestoreCase, RestoreTarget, followed, whole};
use futures_util::future::{Either, select};
use futures_util::join;
use pinion_backup::{
    BackupId, CreateOptions, Destination, Error, FollowOptions, PruneOptions, utc,
};
use pinion_client::{At, Changes, ColumnFamily, Timestamp};
use pinion_runtime::time::timeout;
use pinion_runtime::{random_u64, sleep};
use std::cell::RefCell;
use std::future::pending;
use std::num::NonZeroUsize;
use std::pin::pin;
use std::time::Duration;

const ROUNDS: usize = 8;
const STEPS: usize = 7;
const KEYS: u64 = 6;

fn below(bound: u64) -> u64 {
    random_u64() % bound
}

fn one_of<T: Clone>(all: &[T]) -> Option<T> {
    all.get(usize::try_from(random_u64()).unwrap().checked_rem(all.len())?).cloned()
}

fn up_to_ms(bound: u64) -> Duration {
    Duration::from_millis(below(bound))
}

struct BackupSequence<'a> {
    cluster: &'a Cluster<'a>,
    client: &'a Client,
    memory: MemoryDestination,
    destination: Destination,
    past: RefCell<BackupHistory>,
    questions: RefCell<Vec<RestoreCase>>,
}

impl BackupSequence<'_> {
    fn files(&self) -> Files {
        self.memory.0.borrow().clone()
    }

    async fn now(&self) -> Timestamp {
        self.client.timestamp().await.unwrap()
    }

    /// Notes that the cluster has had its present keys from a timestamp on.
    async fn note(&self, from: Timestamp) {
        let txn: Pairs = transactional(self.client, At::Now).await;
        let raw = raw(self.client, ColumnFamily::Default).await;
        self.past.borrow_mut().states.push((from, txn, raw));
    }

    /// Plays some steps, with a follower beside them or without. The follower is killed then.
    async fn round(&self) {
        let steps = async {
            for _ in 0..STEPS {
                Box::pin(self.step()).await;
            }
        };
        if below(4) == 0 {
            return steps.await;
        }
        let options = FollowOptions::default().every(SECOND);
        let follow =
            pinion_backup::follow(self.client, &self.destination, options, &drop, pending());
        if let Either::Right((ended, steps)) = select(pin!(steps), pin!(follow)).await {
            self.failed(&ended.unwrap_err());
            steps.await;
        }
    }

    /// Copies the store's disk, plays on, and goes back to that copy. The backups and the changes
    /// must then either be refused, or be right for the history that goes on.
    async fn go_back(&self) {
        let copied = self.now().await;
        self.cluster.cut_power(0);
        let copy = self.cluster.stores[0].host.copy_disk();
        self.restart().await;
        match below(3) {
            0 => self.write().await,
            _ => Box::pin(self.round()).await,
        }
        let lost = self.now().await;
        self.cluster.cut_power(0);
        crate::support::observer::allow_forks();
        self.cluster.stores[0].host.restore_disk(&copy);
        // After a start the oracle is ahead of the clock. The judge needs ascending timestamps.
        sleep(10 * SECOND).await;
        self.cluster.restart(0, 1).await;
        // It follows the clock over a long gap only after a minute.
        while self.now().await <= lost {
            sleep(SECOND).await;
        }
        self.note(lost).await;
        self.write().await;
        let options = FollowOptions::default().every(SECOND);
        let (client, destination) = (self.client, &self.destination);
        let kept = pinion_backup::follow(client, destination, options, &drop, sleep(3 * SECOND));
        let kept = kept.await.map(drop);
        let made = pinion_backup::create(client, destination, CreateOptions::default(), &drop);
        let errors = [kept.err(), made.await.err()];
        let (refusals, others): (Vec<_>, Vec<_>) =
            errors.iter().flatten().partition(|error| matches!(error, Error::WentBack { .. }));
        for error in others {
            self.failed(error);
        }
        if refusals.is_empty() {
            self.past.borrow_mut().forget(copied, lost);
        }
        for asked in [RestoreTarget::Latest, RestoreTarget::Newest, RestoreTarget::Until(lost)] {
            self.ask_for(asked);
        }
        if !refusals.is_empty() {
            // The user takes a new destination, as the error says.
            self.memory.0.take();
        }
    }

    async fn step(&self) {
        match below(20) {
            0..6 => self.write().await,
            6..10 => self.back_up().await,
            10 => {
                let slow = CreateOptions::default().bytes_per_second(30);
                let create = pinion_backup::create(self.client, &self.destination, slow, &drop);
                drop(timeout(up_to_ms(1500), create).await);
            }
            11 => self.back_up_beside_another().await,
            12..15 => self.prune().await,
            15 => self.harm(),
            16 => {
                self.cluster.cut_power(0);
                self.restart().await;
            }
            _ => self.ask(),
        }
        sleep(up_to_ms(1500)).await;
    }

    /// Starts the store, and lets the client find that its connections are gone.
    async fn restart(&self) {
        self.cluster.restart(0, 1).await;
        transactional(self.client, At::Now).await;
        raw(self.client, ColumnFamily::Default).await;
    }

    async fn write(&self) {
        self.client.put(ColumnFamily::Default, &key(below(KEYS)), &noise(1), None).await.unwrap();
        let first = below(KEYS);
        let changes = Changes::default().put(&key(first), &noise(1));
        let changes = changes.delete(&key((first + 1 + below(KEYS - 1)) % KEYS));
        self.note(self.client.atomic_write(changes).await.unwrap()).await;
    }

    /// A command may fail only for a cause that the scenario has given it.
    fn failed(&self, error: &Error) {
        assert!(self.past.borrow().explains(error, &self.files()), "{error}");
    }

    /// A backup is of the present.
    async fn back_up(&self) {
        let begun = self.now().await;
        let options = CreateOptions::default().incremental(below(3) == 0);
        match pinion_backup::create(self.client, &self.destination, options, &drop).await {
            Ok(made) => {
                assert!(made.timestamp > begun, "{made:?}");
                self.past.borrow_mut().backups.insert(made.id, made.timestamp);
            }
            Err(error) => self.failed(&error),
        }
    }

    async fn back_up_beside_another(&self) {
        let create = async |options| {
            pinion_backup::create(self.client, &self.destination, options, &drop).await
        };
        let second = async {
            sleep(SECOND).await;
            self.write().await;
            (self.now().await, create(CreateOptions::default()).await)
        };
        let first = create(CreateOptions::default().fresh(true).bytes_per_second(10));
        let (first, (begun, second)) = join!(first, second);
        for (made, after) in [(first, Timestamp::ZERO), (second, begun)] {
            match made {
                Ok(made) => {
                    assert!(made.timestamp > after, "it has joined the running backup");
                    self.past.borrow_mut().backups.insert(made.id, made.timestamp);
                }
                Err(error) => self.failed(&error),
            }
        }
    }

    /// Whatever a prune is told to keep can be restored afterwards, also if it is killed.
    async fn prune(&self) {
        let (keep, within_ms) = (one_of(&[1, 1, 2]).unwrap(), below(2) * below(20_000));
        let mut options = PruneOptions::keep(NonZeroUsize::new(keep).unwrap());
        if within_ms > 0 {
            options = options.keep_within(Duration::from_millis(within_ms));
        }
        let before = self.files();
        let patience = if below(4) == 0 { up_to_ms(200) } else { 100 * SECOND };
        if let Some(Err(error)) =
            timeout(patience, pinion_backup::prune(&self.destination, options)).await
        {
            self.failed(&error);
        }
        let now_ms = u64::try_from(pinion_runtime::wall_clock().as_millis()).unwrap();
        let start =
            if within_ms > 0 { Timestamp::from_ms(now_ms - within_ms) } else { Timestamp::MAX };
        let after = self.files();
        let (earlier, left) = (whole(&before).await, whole(&after).await);
        for (age, backup) in earlier.iter().rev().enumerate() {
            assert!(left.contains(backup) || age >= keep && backup.1 < start, "{backup:?} is gone");
        }
        let newest = earlier.iter().rev().take(keep).map(|it| it.1).min();
        let from = newest.map_or(start, |newest| newest.min(start));
        let commits = self.past.borrow().times();
        for time in commits.into_iter().chain([from]).filter(|time| *time >= from) {
            let reaches = |files, all: &[(BackupId, Timestamp)]| {
                all.iter().any(|(_, made)| (*made..=followed(files, *made)).contains(&time))
            };
            assert!(
                reaches(&after, &left) || !reaches(&before, &earlier),
                "{} is gone",
                utc(time.nominal_time())
            );
        }
    }

    /// Removes a file, cuts it short, or changes a bit in it.
    fn harm(&self) {
        let mut files = self.memory.0.borrow_mut();
        let kind = one_of(&[".data", ".data", ".index", "manifest", ".changes"]).unwrap();
        let paths: Vec<_> = files.keys().filter(|path| path.ends_with(kind)).cloned().collect();
        let Some(path) = one_of(&paths[paths.len().saturating_sub(3)..]) else { return };
        let mut file = files.remove(&path).unwrap().to_vec();
        match below(3) {
            0 => file.clear(),
            1 => file.truncate(file.len() - 1),
            _ => *file.last_mut().unwrap() ^= 1 << below(8),
        }
        files.extend((!file.is_empty()).then(|| (path.clone(), file.into())));
        self.past.borrow_mut().harmed.insert(path);
    }

    fn ask(&self) {
        let past = self.past.borrow();
        let times = past.times();
        let time = one_of(&times[times.len().saturating_sub(5)..]).unwrap();
        let names: Vec<_> = past.backups.keys().rev().take(3).copied().collect();
        let asked = match below(6) {
            0 => RestoreTarget::Newest,
            1 => one_of(&names).map_or(RestoreTarget::Newest, RestoreTarget::Named),
            2 => RestoreTarget::Latest,
            _ => RestoreTarget::Until(Timestamp(time.0.saturating_sub(below(2)))),
        };
        self.ask_for(asked);
    }

    fn ask_for(&self, asked: RestoreTarget) {
        let past = self.past.borrow().clone();
        self.questions.borrow_mut().push(RestoreCase { files: self.files(), asked, past });
    }
}

#[test]
fn each_restore_after_a_random_sequence_is_the_one_asked_for_or_names_the_cause() {
    let restored: u64 = seeds::play("each_restore_after_a_random_sequence", 3, 20, |seed| {
        let questions = super::with_cluster(seed, (&[1], limits()), async |cluster, client| {
            let memory = MemoryDestination::default();
            let destination = Destination::new(memory.clone());
            let (past, questions) = (RefCell::default(), RefCell::default());
            let scenario = BackupSequence { cluster, client, memory, destination, past, questions };
            scenario.note(Timestamp::ZERO).await;
            scenario.write().await;
            for _ in 0..ROUNDS {
                match below(5) {
                    0 => Box::pin(scenario.go_back()).await,
                    _ => Box::pin(scenario.round()).await,
                }
                scenario.ask();
            }
            scenario.questions.take()
        });
        super::with_cluster(seed, (&[1], limits()), async |_, client| {
            let mut restored = 0;
            for question in &questions {
                restored += u64::from(Box::pin(question.judge(client)).await);
            }
            restored
        })
    });
    assert!(restored > 0, "every restore has failed");
}
