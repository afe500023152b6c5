//! Judges the replicas that are left: which regions can serve, and which keys have no copy.

use pinion_capnp::RegionInfo;
use pinion_capnp::admin::Standing;
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::key::Zone;
use pinion_types::{Peer, PeerId, Region, RegionId, StoreId};
use std::collections::BTreeMap;

/// What the stores that answer have.
#[derive(Clone, Debug, Default)]
pub struct Remains {
    /// The stores that answer.
    pub reached: Vec<StoreId>,
    /// The stores of the cluster that do not, and those that are leaving it and cannot be found.
    pub missing: Vec<StoreId>,
    /// Every region of which there is a copy, in the order of their keys.
    pub regions: Vec<RegionRemains>,
    /// Stored keys, `[start, end)`, of which there is no copy.
    pub lost_ranges: Vec<(Vec<u8>, Vec<u8>)>,
    /// The highest version of a region's epoch, and the highest id of a region or a peer.
    pub(super) version_max: u64,
    pub(super) id_max: u64,
    /// Stores that answer as those of another cluster: an earlier attempt to go on has reached them
    /// alone, or all others.
    pub(super) elsewhere: Vec<(StoreId, u64)>,
    /// Stores that have left the cluster.
    pub(super) left: Vec<StoreId>,
    /// Where regions end at most whose logs may have a merge that is not applied yet.
    pub(super) merged_ends: BTreeMap<RegionId, Vec<u8>>,
}

/// A region of which at least one replica is left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionRemains {
    /// The region, as the latest configuration has it that is left.
    pub region: Region,
    /// Whether a majority of its voters is there. Otherwise it can't serve.
    pub has_majority: bool,
    /// The store with the newest log, and its peer.
    pub newest: (StoreId, PeerId),
    /// Those of its stored keys, `[start, end)`, that no later region has. A peer that has missed a
    /// split would otherwise take over keys that others serve.
    pub keys: (Vec<u8>, Vec<u8>),
}

impl Remains {
    /// The regions that can't serve.
    pub fn stopped(&self) -> impl Iterator<Item = &RegionRemains> {
        self.regions.iter().filter(|region| !region.has_majority)
    }

    /// Whether every region can serve.
    pub fn is_whole(&self) -> bool {
        self.stopped().next().is_none() && self.lost_ranges.is_empty()
    }

    /// Whether a store has left the cluster and has no replica any more. The stores that remain may
    /// not have heard that it was removed.
    pub(super) fn is_emptied(&self, store: StoreId) -> bool {
        self.left.contains(&store)
            && self.lost_ranges.is_empty()
            && self.regions.iter().all(|there| there.region.peer_on(store).is_none())
    }

    /// `broken` are the peers that damage keeps from going on.
    pub(super) fn of(standings: Vec<Standing>, broken: &[PeerId]) -> Self {
        let mut remains = Self::default();
        let mut by_region: BTreeMap<RegionId, Vec<Standing>> = BTreeMap::new();
        for standing in standings {
            let peers = standing.region.peers.iter().map(|peer| peer.id.0);
            let ids = peers.chain([standing.region.id.0, standing.peer.0]);
            remains.id_max = ids.fold(remains.id_max, u64::max);
            remains.version_max = remains.version_max.max(standing.region.epoch.version);
            by_region.entry(standing.region.id).or_default().push(standing);
        }
        let mut found: Vec<_> =
            by_region.values().filter_map(|there| region_of(there, broken)).collect();
        found.cold_sort_by(|a, b| a.region.start.cmp(&b.region.start));
        let ranges: Vec<Region> = found.iter().map(|there| there.region.clone()).collect();
        found.retain_mut(|there| {
            if there.has_majority {
                return true;
            }
            let version = there.region.epoch.version;
            let newer = ranges.iter().filter(|other| other.epoch.version > version);
            let free = uncovered(&there.keys, newer.map(|region| (&region.start, &region.end)));
            // Of several parts the first counts. Without any, nothing of the region is needed.
            let first = free.into_iter().next();
            let is_needed = first.is_some();
            there.keys = first.unwrap_or_default();
            is_needed
        });
        found.cold_sort_by(|a, b| a.keys.0.cmp(&b.keys.0));
        remains.lost_ranges = gaps(found.iter().map(|there| &there.keys));
        for [left, right] in found.array_windows() {
            // The merge would take the replica on the same store, which must not be outdated.
            let is_beside = |there: &Standing| {
                (there.store, there.region.epoch.version)
                    == (left.newest.0, right.region.epoch.version)
            };
            if left.region.end == right.keys.0 && by_region[&right.region.id].iter().any(is_beside)
            {
                remains.merged_ends.insert(left.region.id, right.keys.1.clone());
            }
        }
        remains.regions = found;
        remains
    }
}

/// The parts of a range, `[start, end)`, that none of some ranges has. They are in the order of
/// their first keys.
fn uncovered<'a>(
    (start, end): &(Vec<u8>, Vec<u8>),
    ranges: impl Iterator<Item = (&'a Vec<u8>, &'a Vec<u8>)>,
) -> Vec<(Vec<u8>, Vec<u8>)> {
    let is_past = |key: &Vec<u8>| !end.is_empty() && key >= end;
    // Up to where everything is covered; `None` if that is to the end of all keys.
    let (mut parts, mut covered) = (Vec::new(), Some(start.clone()));
    for (from, to) in ranges {
        let Some(through) = covered.take_if(|through| !is_past(through)) else { return parts };
        if from > &through {
            let gap_end = if is_past(from) { end.clone() } else { from.clone() };
            parts.push((through.clone(), gap_end));
        }
        covered = if to.is_empty() { None } else { Some(through.max(to.clone())) };
    }
    parts.extend(covered.filter(|through| !is_past(through)).map(|from| (from, end.clone())));
    parts
}

/// What peers of one region come to.
fn region_of(standings: &[Standing], broken: &[PeerId]) -> Option<RegionRemains> {
    // Of equal logs, doubted peers elect the one with the highest id. No other may go on alone.
    let log = |there: &&Standing| {
        (there.last_term, there.last_index, !broken.contains(&there.peer), there.peer)
    };
    let latest = standings.iter().max_by_key(|there| (there.region.epoch.conf_ver, log(there)))?;
    let region = latest.region.clone();
    let has = |there: &&Standing, may_vote: bool| {
        let member = region.peers.iter().find(|member| member.id == there.peer);
        member.is_some_and(|member| {
            !may_vote || member.role.is_voter_incoming() || member.role.is_voter_outgoing()
        })
    };
    let voters = standings.iter().filter(|there| has(there, true)).max_by_key(log);
    // A learner is better than nothing, and so is a peer that was removed.
    let learners = standings.iter().filter(|there| has(there, false)).max_by_key(log);
    let newest = voters.or(learners).unwrap_or(latest);
    let is_there = |peer: PeerId, may_doubt: bool| {
        standings.iter().any(|there| there.peer == peer && (may_doubt || !there.is_doubted))
    };
    // Voters that have lost part of their logs go on by themselves when all voters are there.
    let has_vote =
        |member: &&Peer| member.role.is_voter_incoming() || member.role.is_voter_outgoing();
    let are_all_there = region
        .peers
        .iter()
        .filter(has_vote)
        .all(|voter| is_there(voter.id, true) && !broken.contains(&voter.id));
    Some(RegionRemains {
        has_majority: are_all_there || region.has_quorum(|member| is_there(member.id, false)),
        newest: (newest.store, newest.peer),
        keys: (region.start.clone(), region.end.clone()),
        region,
    })
}

/// Returns the gaps between `ranges`, which must be sorted by their starts. No gap spans two zones.
fn gaps<'a>(ranges: impl Iterator<Item = &'a (Vec<u8>, Vec<u8>)>) -> Vec<(Vec<u8>, Vec<u8>)> {
    let all = (Vec::new(), Vec::new());
    let mut gaps = uncovered(&all, ranges.map(|(start, end)| (start, end)));
    let borders = [Zone::Raw, Zone::Transactional].map(|zone| vec![zone.prefix()]);
    for border in borders {
        let holds = |(start, end): &(Vec<u8>, Vec<u8>)| {
            *start < border && (end.is_empty() || border < *end)
        };
        if let Some(index) = gaps.iter().position(holds) {
            let end = std::mem::replace(&mut gaps[index].1, border.clone());
            gaps.insert(index + 1, (border, end));
        }
    }
    gaps
}

/// The ranges of stored keys, `[start, end)`, that none of these regions has. The regions are in
/// the order of their keys, as [`crate::Cluster::regions`] lists them.
pub fn uncovered_ranges<'a>(
    regions: impl IntoIterator<Item = &'a RegionInfo>,
) -> Vec<(Vec<u8>, Vec<u8>)> {
    let ranges = regions.into_iter().map(|info| (&info.region.start, &info.region.end));
    uncovered(&(Vec::new(), Vec::new()), ranges)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use pinion_types::{Epoch, LogIndex, PeerRole, Term};

    /// How the peer on a store stands, in a region whose voters are on these stores.
    pub(in crate::admin::recover) fn standing(
        store: u64,
        voters: &[u64],
        conf_ver: u64,
        last: u64,
    ) -> Standing {
        let member =
            |id: &u64| Peer { id: PeerId(*id), store: StoreId(*id), role: PeerRole::Voter };
        Standing {
            peer: PeerId(store),
            store: StoreId(store),
            region: Region {
                id: RegionId(1),
                epoch: Epoch { conf_ver, version: 1 },
                peers: voters.iter().map(member).collect(),
                ..Region::default()
            },
            last_term: Term(6),
            last_index: LogIndex(last),
            ..Standing::default()
        }
    }

    fn newest(standings: Vec<Standing>) -> (bool, u64) {
        let remains = Remains::of(standings, &[]);
        let [there] = &remains.regions[..] else { panic!("{remains:?}") };
        (there.has_majority, there.newest.0.0)
    }

    #[test]
    fn a_region_without_a_majority_goes_on_from_its_newest_log() {
        let voters = [1, 2, 3, 4, 5];
        let two = vec![standing(1, &voters, 1, 9), standing(2, &voters, 1, 12)];
        assert_eq!(newest(two.clone()), (false, 2));
        let three = [two, vec![standing(3, &voters, 1, 7)]].concat();
        assert!(newest(three).0);
        // Store 1 has a longer log, but was removed.
        let removed = vec![standing(1, &[1, 2, 3], 1, 20), standing(4, &[3, 4, 5], 4, 10)];
        assert_eq!(newest(removed), (false, 4));
    }

    #[test]
    fn ranges_without_a_copy_end_where_a_zone_ends() {
        let region = |start: &str, end: &str| Region {
            start: start.into(),
            end: end.into(),
            ..Region::default()
        };
        let gaps = |regions: &[Region]| -> Vec<(String, String)> {
            let text = |key: Vec<u8>| String::from_utf8(key).unwrap();
            let range = |region: &Region| (region.start.clone(), region.end.clone());
            let ranges: Vec<_> = regions.iter().map(range).collect();
            gaps(ranges.iter()).into_iter().map(|(from, to)| (text(from), text(to))).collect()
        };
        let pair = |from: &str, to: &str| (from.to_owned(), to.to_owned());
        assert_eq!(gaps(&[region("", "r"), region("r", "x"), region("x", "")]), []);
        assert_eq!(gaps(&[region("", "rm"), region("xa", "")]), [pair("rm", "x"), pair("x", "xa")]);
        assert_eq!(gaps(&[region("", "r")]), [pair("r", "x"), pair("x", "")]);
        assert_eq!(gaps(&[region("", "rz"), region("rb", "rc"), region("rz", "")]), []);
    }

    #[test]
    fn a_region_that_has_missed_a_split_keeps_what_no_later_one_has() {
        let of = |id: u64, range: (&str, &str), version: u64, voters: &[u64]| {
            let mut there = standing(voters[0], voters, 1, 9);
            there.region.id = RegionId(id);
            (there.region.start, there.region.end) = (range.0.into(), range.1.into());
            there.region.epoch.version = version;
            there
        };
        // Region 1 was split at m while store 1 was down, and again. The left part is lost.
        let old = || of(1, ("", "z"), 5, &[1, 8, 9]);
        let remains =
            Remains::of(vec![old(), of(2, ("m", "z"), 6, &[2]), of(3, ("z", ""), 1, &[2])], &[]);
        let keys: Vec<_> = remains.stopped().map(|there| there.keys.clone()).collect();
        assert_eq!(keys, [(Vec::new(), b"m".to_vec())]);
        assert_eq!(remains.lost_ranges, []);
        // Nothing of it is needed.
        let all = Remains::of(vec![old(), of(2, ("", ""), 6, &[2])], &[]);
        assert!(all.is_whole(), "{all:?}");
    }
}
