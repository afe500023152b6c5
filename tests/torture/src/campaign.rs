//! A campaign: rounds of start, look at everything, write, fail, recover.
//!
//! A round is one failure of a server that serves, after a number of acknowledged writes, and every
//! fourth round has one more, of the server that starts again: a fifth of all failures hit the
//! start-up.
//!
//! Of three stores, one is away for three rounds, and returns right before the failure of the
//! third. After the restart it must catch up, lead all regions and show every write. Then the next
//! store is away.

use crate::documents::{self, Writer};
use crate::files::Files;
use crate::layout::Layout;
use crate::leftovers::Leftovers;
use crate::medium::Medium;
use crate::stores::{Launch, Stores};
use anyhow::{Context, Result, bail};
use futures_util::future::{Either, join_all, select, try_join_all};
use pinion_client::{Cluster, ColumnFamily, StoreId};
use pinion_harness::server::output;
use pinion_harness::stores::wait_until_whole;
use pinion_runtime::executor::block_on;
use pinion_workload::{Connection, Model, Random, Session, session};
use std::pin::pin;
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

/// Connections that write, calls that each has outstanding, and connections that read.
const CONNECTIONS: usize = 4;
const DEPTH: usize = 4;
const READERS: usize = 2;
const WRITERS: usize = CONNECTIONS * DEPTH;
/// Every so many rounds the start is hit, too.
const START_EVERY: u64 = 4;
/// Of three stores, one is away for so many rounds.
const AWAY_ROUNDS: u64 = 3;
/// A single store archives its log if that spares 16 regions of a core a flush.
const SPARSE_REGIONS_PER_CORE: usize = 24;
/// The pause between two looks at the progress of a round.
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// Tries to hit a start before it is over.
const START_TRIES_MAX: u32 = 20;
/// The failure comes up to so long after the last write that was asked for.
const DELAY_US_MAX: u64 = 200_000;
/// The server lives on for up to so long on a medium that has failed.
const AFTERMATH_US_MAX: u64 = 50_000;
/// A round that has not got its writes acknowledged by then has failed.
const WRITES_TAKE_MAX: Duration = Duration::from_mins(2);
/// Calls that are neither answered nor refused so long after the server's end are a fault of the
/// client's.
const CALLS_END_MAX: Duration = Duration::from_secs(30);

/// What a campaign does.
pub(crate) struct Plan {
    pub(crate) layout: Layout,
    pub(crate) rounds: u64,
    /// Acknowledged writes of a round, at least.
    pub(crate) writes: u64,
    pub(crate) launch: Launch,
    /// A fault was planted, and must be found.
    pub(crate) expect_loss: bool,
}

/// What a campaign has done.
#[derive(Debug, Default)]
struct Tally {
    serving: u64,
    starting: u64,
    reads: u64,
    open: usize,
    /// Tables that a crash has left, and a start has deleted.
    leftovers: usize,
    slowest_start: Duration,
}

/// All that goes through a round. The servers go first when it is dropped: they have the medium's
/// files open.
struct Round {
    stores: Stores,
    medium: Box<dyn Medium + Send>,
    raw: Model,
    documents: Model,
    random: Random,
    files: Files,
}

/// What happens in a round before its failure.
#[derive(Clone, Copy)]
struct Load {
    writes: u64,
    /// Only the [`Writer::Sparse`] writes.
    is_sparse: bool,
    /// The failure waits for a new archive file of each store that runs.
    archives: bool,
    /// The store that is away returns.
    brings_back: bool,
}

impl Plan {
    fn load(&self, round: u64) -> Load {
        let is_three = self.layout == Layout::Three;
        let is_sparse = self.layout == Layout::Small && round.is_multiple_of(2);
        let brings_back = is_three && (round.is_multiple_of(AWAY_ROUNDS) || round == self.rounds);
        Load { writes: self.writes, is_sparse, archives: is_sparse || is_three, brings_back }
    }
}

/// Runs the campaign on `medium`.
pub(crate) fn campaign(plan: &Plan, medium: Box<dyn Medium + Send>, random: Random) -> Result<()> {
    let mut tally = Tally::default();
    let result = rounds(plan, medium, random, &mut tally);
    println!(
        "{} failures while serving, {} during start-up; {} reads; {} writes settled by a restart; \
         {} leftover tables deleted; slowest start {:?}",
        tally.serving,
        tally.starting,
        tally.reads,
        tally.open,
        tally.leftovers,
        tally.slowest_start
    );
    match (result, plan.expect_loss) {
        (Ok(acknowledged), false) => {
            println!("{acknowledged} acknowledged writes, all found again");
            Ok(())
        }
        (Ok(_), true) => {
            bail!("a fault was planted, and {} failures have not found it", tally.serving)
        }
        (Err(error), true) if tally.serving > 0 => {
            println!("the planted fault was found: {error:#}");
            Ok(())
        }
        (Err(error), _) => Err(error),
    }
}

/// The answer is the number of acknowledged writes.
fn rounds(
    plan: &Plan,
    medium: Box<dyn Medium + Send>,
    random: Random,
    tally: &mut Tally,
) -> Result<u64> {
    let mut round = prepare(plan, medium, random)?;
    let mut absentees = (0..plan.layout.stores()).rev().cycle();
    for number in 1..=plan.rounds {
        if plan.layout == Layout::Three
            && round.stores.away.is_none()
            && let Some(index) = absentees.next()
        {
            round.stores.send_away(index)?;
        }
        round = play(plan, round, number, tally).with_context(|| format!("round {number}"))?;
    }
    // A clean stop must keep everything, too.
    round = look(round, None)?;
    round.stores.stop()?;
    round.stores.launch()?;
    round.stores.wait_until_ready()?;
    round = look(round, None)?;
    round.stores.stop()?;
    for data_dir in &round.stores.data_dirs {
        round.files.inspect(&plan.launch.program, data_dir)?;
    }
    println!("{}", round.files.report());
    if plan.layout != Layout::Default {
        round.files.check_reached()?;
    }
    Ok(round.raw.acknowledged() + round.documents.acknowledged())
}

/// Founds the cluster. Every core gets a region of raw keys.
fn prepare(plan: &Plan, medium: Box<dyn Medium + Send>, random: Random) -> Result<Round> {
    let (program, count) = (&plan.launch.program, plan.layout.stores());
    let stores = Stores::found(&plan.launch, &medium.data_dir(), count)?;
    let addresses = stores.addresses();
    if count > 1 {
        wait_until_whole(program, &addresses[0], count)?;
        // Leaders stay on the store that is looked at.
        output(Command::new(program).args([
            "cluster",
            "--connect",
            &addresses[0],
            "balance",
            "off",
        ]))?;
    }
    let (cores, keys) = (addresses.len() / count, session::keys(WRITERS));
    let groups = match plan.layout {
        Layout::Small => SPARSE_REGIONS_PER_CORE * cores,
        Layout::Default | Layout::Three => documents::LARGE_GROUPS,
    };
    let (raw, documents) = (Model::new(keys.clone()), Model::new(Vec::new()));
    let mut round = Round { stores, medium, raw, documents, random, files: Files::default() };
    block_on(async move {
        let cluster = round.stores.connect().await?;
        for core in 1..cores {
            let border = session::slice(WRITERS * core / cores).start;
            cluster.split(&keys[border..=border]).await?;
        }
        round.documents = documents::prepare(&cluster, groups).await?;
        Ok(round)
    })?
}

/// One round, up to the restart after its failure.
fn play(plan: &Plan, mut round: Round, number: u64, tally: &mut Tally) -> Result<Round> {
    let start_took = round.stores.wait_until_ready()?;
    let (load, away) = (plan.load(number), round.stores.away);
    let before = (round.raw.acknowledged(), round.documents.acknowledged());
    let (mut round, reads) = block_on(serve_and_fail(look(round, None)?, load))??;
    let open = round.raw.open() + round.documents.open();
    tally.reads += reads;
    tally.serving += 1;
    tally.open += open;
    println!(
        "round {number}: {} raw and {} transactional writes acknowledged, {open} open at the \
         failure",
        round.raw.acknowledged() - before.0,
        round.documents.acknowledged() - before.1,
    );
    round.medium.recover()?;
    round.stores.data_dirs.iter().for_each(|data_dir| round.files.look(data_dir));
    let started = round.stores.data_dirs.iter().enumerate();
    let started = started.filter(|(index, _)| Some(*index) != round.stores.away);
    let leftovers = started.map(|(_, data_dir)| Leftovers::find(&plan.launch.program, data_dir));
    let leftovers = leftovers.collect::<Result<Vec<_>>>()?;
    if number.is_multiple_of(START_EVERY) {
        fail_start(&mut round, start_took, tally)?;
    }
    round.stores.launch()?;
    tally.slowest_start = tally.slowest_start.max(round.stores.wait_until_ready()?);
    for store in leftovers {
        tally.leftovers += store.check_deleted()?;
    }
    if let Some(index) = away.filter(|_| load.brings_back) {
        wait_until_whole(&plan.launch.program, &round.stores.addresses()[0], plan.layout.stores())?;
        let store = StoreId(index as u64 + 1);
        round = look(round, Some(store))?;
        println!("store {store} has caught up, and has every write");
    }
    Ok(round)
}

/// Fails the medium, and kills the servers, before all of them say that they are ready.
fn fail_start(round: &mut Round, start_took: Duration, tally: &mut Tally) -> Result<()> {
    let mut window = u64::try_from(start_took.as_micros())?.max(1000);
    for _ in 0..START_TRIES_MAX {
        round.stores.launch()?;
        let after = Duration::from_micros(round.random.below(window));
        let hit = !round.stores.are_ready_within(after)?;
        if hit {
            round.medium.fail(&mut round.random)?;
        }
        round.stores.kill()?;
        if hit {
            tally.starting += 1;
            return round.medium.recover();
        }
        window = (window * 3 / 4).max(1000);
    }
    bail!("the server was ready too soon, {START_TRIES_MAX} times")
}

/// Writes, and ends with the failure. The answer has the number of reads.
async fn serve_and_fail(mut round: Round, load: Load) -> Result<(Round, u64)> {
    let (raw, txn) = (Rc::new(session_of(&mut round.raw)), session_of(&mut round.documents));
    let cluster = round.stores.connect().await?;
    let (writers, tasks) = match load.is_sparse {
        true => (vec![Writer::Sparse], Vec::new()),
        false => (
            (0..documents::WRITERS).map(Writer::Large).collect(),
            start_raw(&raw, &mut round).await?,
        ),
    };
    let write = |writer| documents::write(&txn, &cluster, writer, round.random.fork());
    let mut writing = try_join_all(writers.into_iter().map(write));
    let counted = if load.is_sparse { &txn } else { &*raw };
    match select(pin!(wait_for_writes(counted, load, &mut round)), &mut writing).await {
        Either::Left((waited, _)) => waited?,
        Either::Right((ended, _)) => drop(ended.context("a transaction on a sound medium")?),
    }
    // The client would try for long to reach the servers, so its transactions are left open.
    let mut round = match select(pin!(fail(round, load)), writing).await {
        Either::Left((failed, _)) => failed?,
        Either::Right((_, failing)) => failing.await?,
    };
    raw.stop();
    end(tasks).await?;
    raw.fault()?;
    round.raw = raw.model.replace(Model::new(Vec::new()));
    round.documents = txn.model.replace(Model::new(Vec::new()));
    Ok((round, raw.reads()))
}

fn session_of(model: &mut Model) -> Session {
    Session::new(std::mem::replace(model, Model::new(Vec::new())))
}

/// Starts the writers and readers of raw keys.
async fn start_raw(
    session: &Rc<Session>,
    round: &mut Round,
) -> Result<Vec<pinion_runtime::JoinHandle<()>>> {
    let addresses = round.stores.addresses();
    let address = |index: usize| &addresses[index % addresses.len()];
    let mut tasks = Vec::new();
    for index in 0..CONNECTIONS {
        let connection = Rc::new(Connection::connect(address(index)).await?);
        for call in 0..DEPTH {
            let (session, connection, random) =
                (session.clone(), connection.clone(), round.random.fork());
            let slice = session::slice(index * DEPTH + call);
            tasks.push(pinion_runtime::spawn(async move {
                session::write(&session, &*connection, slice, random).await;
            }));
        }
    }
    for index in 0..READERS {
        let connection = Rc::new(Connection::connect(address(index)).await?);
        for _ in 0..DEPTH {
            let (session, connection, random) =
                (session.clone(), connection.clone(), round.random.fork());
            tasks.push(pinion_runtime::spawn(async move {
                session::read(&session, &*connection, random).await;
            }));
        }
    }
    Ok(tasks)
}

async fn wait_for_writes(session: &Session, load: Load, round: &mut Round) -> Result<()> {
    let (began, wanted) = (pinion_runtime::now(), session.acknowledged() + load.writes);
    let folders = round.stores.log_folders().into_iter().filter(|_| load.archives);
    let mut awaited: Vec<_> = folders.map(|it| (round.files.archives_in(&it), it)).collect();
    while (session.acknowledged() < wanted || !awaited.is_empty()) && !session.stopped() {
        round.stores.check_running()?;
        if began.elapsed() > WRITES_TAKE_MAX {
            let (have, why) = (session.acknowledged(), session.last_unknown());
            bail!(
                "{have} of {wanted} writes acknowledged after {WRITES_TAKE_MAX:?}; stores without \
                 a new archive file: {}; the last writer that gave up: {why}",
                awaited.len()
            );
        }
        pinion_runtime::sleep(LOOK_EVERY).await;
        awaited.retain(|(before, folder)| round.files.archives_in(folder) == *before);
    }
    Ok(())
}

/// Fails the medium, then kills the servers, from a thread of its own: the clients work on
/// meanwhile, so that it may hit anything.
async fn fail(mut round: Round, load: Load) -> Result<Round> {
    let failing = std::thread::spawn(move || {
        if load.brings_back {
            round.stores.bring_back()?;
        }
        std::thread::sleep(Duration::from_micros(round.random.below(DELAY_US_MAX)));
        round.medium.fail(&mut round.random)?;
        std::thread::sleep(Duration::from_micros(round.random.below(AFTERMATH_US_MAX)));
        round.stores.kill()?;
        Ok(round)
    });
    while !failing.is_finished() {
        pinion_runtime::sleep(Duration::from_millis(1)).await;
    }
    failing.join().map_err(|_| anyhow::anyhow!("the thread that fails the server panicked"))?
}

/// Waits for every task; a connection that broke must end them all.
async fn end(tasks: Vec<pinion_runtime::JoinHandle<()>>) -> Result<()> {
    let all = pin!(join_all(tasks));
    let timer = pin!(pinion_runtime::sleep(CALLS_END_MAX));
    match select(all, timer).await {
        Either::Left(_) => Ok(()),
        Either::Right(_) => bail!("calls are still open {CALLS_END_MAX:?} after the server's end"),
    }
}

/// Compares everything with the models, as the store `leader` has it if one is named.
fn look(mut round: Round, leader: Option<StoreId>) -> Result<Round> {
    block_on(async move {
        let cluster = round.stores.connect().await?;
        if let Some(store) = leader {
            for info in cluster.regions().await? {
                cluster.transfer_leader(info.region.id, store).await?;
            }
        }
        if round.stores.data_dirs.len() > 1 {
            wait_for_leaders(&cluster).await?;
        }
        let session = session_of(&mut round.raw);
        let connection = Connection::connect(&round.stores.addresses()[0]).await?;
        session::verify(&session, &connection, &mut round.random).await?;
        round.raw = session.model.into_inner();
        documents::verify(&mut round.documents, &cluster).await?;
        anyhow::Ok(round)
    })?
}

/// Reads a raw key of each writer. Unlike a plain connection, the client waits for elections.
async fn wait_for_leaders(cluster: &Cluster) -> Result<()> {
    for key in session::keys(WRITERS).iter().step_by(session::slice(0).len()) {
        cluster.get(ColumnFamily::Default, key).await?;
    }
    Ok(())
}
