//! What an administrator asks the scheduler.

use super::schema;
use super::settings::{read_labels, write_labels};
use crate::Refusal;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{
    DecodeError, check_length, list_length, read_shortages, shortages_length, text, write_shortages,
};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use capnp::{primitive_list, struct_list};
use pinion_scheduler::Placement;
use pinion_types::{RegionId, StoreId};
use std::collections::BTreeMap;
use std::time::Duration;

/// Entries of each list of an answer at most: more than any cluster has stores.
const ENTRIES_MAX: u32 = 65_536;
/// Replicas of one region at most.
const REPLICAS_MAX: u32 = 64;
/// Words of an operator.
const OPERATOR_WORDS: usize = 48;

/// Asks what the scheduler knows and does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AskScheduler;

impl Call for AskScheduler {
    type Params = schema::admin::scheduler_params::Owned;
    type Answer = SchedulerState;

    fn write(&self, _: schema::admin::scheduler_params::Builder<'_>) {}

    fn read(
        _: schema::admin::scheduler_params::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}

/// What the scheduler knows and does. Texts are for people and scripts: new ones may come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SchedulerState {
    /// The store that the scheduler runs on.
    pub store: StoreId,
    /// Whether it knows enough to plan.
    pub is_complete: bool,
    /// The stores of the cluster.
    pub stores: Vec<StorePlacement>,
    /// What it does now.
    pub operators: Vec<OperatorInfo>,
    /// What it has done, the latest first.
    pub ended: Vec<OperatorInfo>,
    /// Regions with which something is wrong, the worst first.
    pub defects: Vec<DefectInfo>,
    /// How many there are: not all may be listed.
    pub defects_count: u64,
}

/// A store as the scheduler sees it, when all running operators have ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StorePlacement {
    /// The store.
    pub store: StoreId,
    /// `serving`, `draining` or `leaving`.
    pub state: String,
    /// `up`, `suspect`, `disconnected`, `down` or `unheard`.
    pub condition: String,
    /// For how long it has sent no heartbeat.
    pub silence: Duration,
    /// How many bytes of regions it could hold.
    pub capacity_bytes: u64,
    /// How many it has.
    pub used_bytes: u64,
    /// How many replicas it has.
    pub regions: u64,
    /// How many regions it leads.
    pub leaders: u64,
    /// Where it stands.
    pub labels: BTreeMap<String, String>,
    /// Each shortage of the store, such as a full disk, and the work that waits for it: texts for
    /// an administrator.
    pub shortages: Vec<String>,
}

/// A change of a region's placement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OperatorInfo {
    /// The region.
    pub region: RegionId,
    /// What becomes better.
    pub reason: String,
    /// The region's placement when the operator began.
    pub from: Placement,
    /// The placement that the operator leads to.
    pub to: Placement,
    /// How long ago it began.
    pub age: Duration,
    /// How it has ended; empty while it runs.
    pub ending: String,
}

/// Something that is wrong with a region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DefectInfo {
    /// The region.
    pub region: RegionId,
    /// What is wrong.
    pub what: String,
}

impl Answer for SchedulerState {
    type Results = schema::scheduler_answer::Owned;

    fn write(&self, results: schema::scheduler_answer::Builder<'_>) {
        let mut state = results.init_state();
        state.set_store_id(self.store.0);
        state.set_is_complete(self.is_complete);
        state.set_defects_count(self.defects_count);
        let mut stores = state.reborrow().init_stores(list_length(self.stores.len()));
        for (index, store) in (0..).zip(&self.stores) {
            let mut there = stores.reborrow().get(index);
            there.set_store_id(store.store.0);
            there.set_state(store.state.as_str());
            there.set_condition(store.condition.as_str());
            there.set_silent_ms(ms(store.silence));
            there.set_capacity_bytes(store.capacity_bytes);
            there.set_used_bytes(store.used_bytes);
            there.set_regions(store.regions);
            there.set_leaders(store.leaders);
            let labels = there.reborrow().init_labels(list_length(store.labels.len()));
            write_labels(labels, &store.labels);
            let shortages = there.init_shortages(shortages_length(&store.shortages));
            write_shortages(shortages, &store.shortages);
        }
        let operators = state.reborrow().init_operators(list_length(self.operators.len()));
        write_operators(operators, &self.operators);
        let ended = state.reborrow().init_ended(list_length(self.ended.len()));
        write_operators(ended, &self.ended);
        let mut defects = state.init_defects(list_length(self.defects.len()));
        for (index, defect) in (0..).zip(&self.defects) {
            let mut there = defects.reborrow().get(index);
            there.set_region_id(defect.region.0);
            there.set_what(defect.what.as_str());
        }
    }

    fn write_refusal(refusal: &Refusal, results: schema::scheduler_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::scheduler_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        let state = match results.which()? {
            schema::scheduler_answer::State(state) => state?,
            schema::scheduler_answer::Error(error) => return Ok(Err(read_error(error?)?)),
        };
        let (stores, defects) = (state.get_stores()?, state.get_defects()?);
        check_length("the number of stores", stores.len(), ENTRIES_MAX)?;
        check_length("the number of defects", defects.len(), ENTRIES_MAX)?;
        let store = |there: schema::store_placement::Reader<'_>| {
            Ok::<_, DecodeError>(StorePlacement {
                store: StoreId(there.get_store_id()),
                state: text(there.get_state()?),
                condition: text(there.get_condition()?),
                silence: Duration::from_millis(there.get_silent_ms()),
                capacity_bytes: there.get_capacity_bytes(),
                used_bytes: there.get_used_bytes(),
                regions: there.get_regions(),
                leaders: there.get_leaders(),
                labels: read_labels(there.get_labels()?)?,
                shortages: read_shortages(there.get_shortages()?)?,
            })
        };
        let defect = |there: schema::defect::Reader<'_>| {
            let (region, what) = (RegionId(there.get_region_id()), text(there.get_what()?));
            Ok::<_, DecodeError>(DefectInfo { region, what })
        };
        Ok(Ok(Self {
            store: StoreId(state.get_store_id()),
            is_complete: state.get_is_complete(),
            stores: stores.iter().map(store).collect::<Result<_, _>>()?,
            operators: read_operators(state.get_operators()?)?,
            ended: read_operators(state.get_ended()?)?,
            defects: defects.iter().map(defect).collect::<Result<_, _>>()?,
            defects_count: state.get_defects_count(),
        }))
    }

    fn words(&self) -> usize {
        let operators = self.operators.len() + self.ended.len();
        let texts = self.stores.iter().flat_map(|store| &store.shortages);
        let shortages: usize = texts.map(|text| text.len() / 8 + 2).sum();
        48 * self.stores.len() + shortages + OPERATOR_WORDS * operators + 8 * self.defects.len()
    }
}

fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn write_operators(
    mut list: struct_list::Builder<'_, schema::operator::Owned>,
    operators: &[OperatorInfo],
) {
    for (index, operator) in (0..).zip(operators) {
        write_operator(list.reborrow().get(index), operator);
    }
}

fn write_operator(mut builder: schema::operator::Builder<'_>, operator: &OperatorInfo) {
    builder.set_region_id(operator.region.0);
    builder.set_reason(operator.reason.as_str());
    builder.set_age_ms(ms(operator.age));
    builder.set_ending(operator.ending.as_str());
    write_placement(builder.reborrow().init_from(), &operator.from);
    write_placement(builder.init_to(), &operator.to);
}

fn read_operators(
    list: struct_list::Reader<'_, schema::operator::Owned>,
) -> Result<Vec<OperatorInfo>, DecodeError> {
    check_length("the number of operators", list.len(), ENTRIES_MAX)?;
    list.iter().map(read_operator).collect()
}

fn read_operator(reader: schema::operator::Reader<'_>) -> Result<OperatorInfo, DecodeError> {
    Ok(OperatorInfo {
        region: RegionId(reader.get_region_id()),
        reason: text(reader.get_reason()?),
        from: read_placement(reader.get_from()?)?,
        to: read_placement(reader.get_to()?)?,
        age: Duration::from_millis(reader.get_age_ms()),
        ending: text(reader.get_ending()?),
    })
}

fn write_placement(mut builder: schema::placement::Builder<'_>, placement: &Placement) {
    let write = |mut list: primitive_list::Builder<'_, u64>, stores: &[StoreId]| {
        for (index, store) in (0..).zip(stores) {
            list.set(index, store.0);
        }
    };
    let (voters, learners): (Vec<_>, Vec<_>) =
        (placement.voters().collect(), placement.learners().collect());
    builder.set_leader(placement.leader().map_or(0, |leader| leader.0));
    write(builder.reborrow().init_voters(list_length(voters.len())), &voters);
    write(builder.init_learners(list_length(learners.len())), &learners);
}

fn read_placement(reader: schema::placement::Reader<'_>) -> Result<Placement, DecodeError> {
    let (voters, learners) = (reader.get_voters()?, reader.get_learners()?);
    check_length("the number of voters", voters.len(), REPLICAS_MAX)?;
    check_length("the number of learners", learners.len(), REPLICAS_MAX)?;
    let leader = Some(StoreId(reader.get_leader())).filter(|leader| *leader != StoreId(0));
    Ok(Placement::new(voters.iter().map(StoreId), learners.iter().map(StoreId), leader))
}

/// Asks why a region is where it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExplainRegion(pub RegionId);

impl Call for ExplainRegion {
    type Params = schema::admin::explain_region_params::Owned;
    type Answer = Explained;

    fn write(&self, mut params: schema::admin::explain_region_params::Builder<'_>) {
        params.set_region_id(self.0.0);
    }

    fn read(
        params: schema::admin::explain_region_params::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self(RegionId(params.get_region_id())))
    }
}

/// Why a region is where it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Explained {
    /// Where it is.
    pub placement: Placement,
    /// What is wrong with it; empty if nothing is.
    pub defect: String,
    /// What is being done.
    pub operator: Option<OperatorInfo>,
    /// The stores without a replica, and why each gets none; empty if it could.
    pub stores: Vec<(StoreId, String)>,
}

impl Answer for Explained {
    type Results = schema::explain_answer::Owned;

    fn write(&self, results: schema::explain_answer::Builder<'_>) {
        let mut explanation = results.init_explanation();
        write_placement(explanation.reborrow().init_placement(), &self.placement);
        explanation.set_defect(self.defect.as_str());
        if let Some(operator) = &self.operator {
            write_operator(explanation.reborrow().init_operator(), operator);
        }
        let mut stores = explanation.init_stores(list_length(self.stores.len()));
        for (index, (store, why)) in (0..).zip(&self.stores) {
            let mut there = stores.reborrow().get(index);
            there.set_store_id(store.0);
            there.set_why(why.as_str());
        }
    }

    fn write_refusal(refusal: &Refusal, results: schema::explain_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::explain_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        let explanation = match results.which()? {
            schema::explain_answer::Explanation(explanation) => explanation,
            schema::explain_answer::Error(error) => return Ok(Err(read_error(error?)?)),
        };
        let stores = explanation.get_stores()?;
        check_length("the number of stores", stores.len(), ENTRIES_MAX)?;
        let store = |there: schema::rejection::Reader<'_>| {
            Ok::<_, DecodeError>((StoreId(there.get_store_id()), text(there.get_why()?)))
        };
        let operator =
            explanation.has_operator().then(|| explanation.get_operator()).transpose()?;
        Ok(Ok(Self {
            placement: read_placement(explanation.get_placement()?)?,
            defect: text(explanation.get_defect()?),
            operator: operator.map(read_operator).transpose()?,
            stores: stores.iter().map(store).collect::<Result<_, _>>()?,
        }))
    }

    fn words(&self) -> usize {
        2 * OPERATOR_WORDS + 16 * self.stores.len()
    }
}

/// Moves all replicas of a store to other stores, or ends that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DrainStore {
    /// The store.
    pub store: StoreId,
    /// It is to keep what it has, and gets its share again.
    pub cancel: bool,
    /// Nothing is changed.
    pub dry_run: bool,
    /// Drain it even if some regions fit on no other store. Without this, nothing is changed then.
    pub allow_partial: bool,
}

impl Call for DrainStore {
    type Params = schema::drain_request::Owned;
    type Answer = Drain;

    fn write(&self, mut params: schema::drain_request::Builder<'_>) {
        params.set_store_id(self.store.0);
        params.set_cancel(self.cancel);
        params.set_dry_run(self.dry_run);
        params.set_allow_partial(self.allow_partial);
    }

    fn read(
        params: schema::drain_request::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self {
            store: StoreId(params.get_store_id()),
            cancel: params.get_cancel(),
            dry_run: params.get_dry_run(),
            allow_partial: params.get_allow_partial(),
        })
    }
}

/// What is still on a store that is to be drained.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Drain {
    /// Whether it is being drained now.
    pub is_draining: bool,
    /// How many replicas it has.
    pub regions: u64,
    /// How many regions it leads.
    pub leaders: u64,
    /// The size of its replicas.
    pub used_bytes: u64,
    /// Regions that no other store can take: not all may be listed.
    pub without_place: Vec<RegionId>,
}

impl Answer for Drain {
    type Results = schema::drain_answer::Owned;

    fn write(&self, results: schema::drain_answer::Builder<'_>) {
        let mut drain = results.init_drain();
        drain.set_is_draining(self.is_draining);
        drain.set_regions(self.regions);
        drain.set_leaders(self.leaders);
        drain.set_used_bytes(self.used_bytes);
        let mut regions = drain.init_without_place(list_length(self.without_place.len()));
        for (index, region) in (0..).zip(&self.without_place) {
            regions.set(index, region.0);
        }
    }

    fn write_refusal(refusal: &Refusal, results: schema::drain_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::drain_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        let drain = match results.which()? {
            schema::drain_answer::Drain(drain) => drain,
            schema::drain_answer::Error(error) => return Ok(Err(read_error(error?)?)),
        };
        let without_place = drain.get_without_place()?;
        check_length("the number of regions", without_place.len(), ENTRIES_MAX)?;
        Ok(Ok(Self {
            is_draining: drain.get_is_draining(),
            regions: drain.get_regions(),
            leaders: drain.get_leaders(),
            used_bytes: drain.get_used_bytes(),
            without_place: without_place.iter().map(RegionId).collect(),
        }))
    }

    fn words(&self) -> usize {
        self.without_place.len()
    }
}

/// Ends what the scheduler does with a region.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CancelOperator(pub RegionId);

impl Call for CancelOperator {
    type Params = schema::admin::cancel_operator_params::Owned;
    type Answer = ();

    fn write(&self, mut params: schema::admin::cancel_operator_params::Builder<'_>) {
        params.set_region_id(self.0.0);
    }

    fn read(
        params: schema::admin::cancel_operator_params::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self(RegionId(params.get_region_id())))
    }
}
