//! The question whether peers are still in their terms. It tells the leaders of quiet regions that
//! no other leader was elected so far. It promises nothing, so it gives no lease.

use super::MESSAGES_MAX;
use crate::generated::link_capnp::link::{confirm_terms_params, confirm_terms_results};
use pinion_capnp::Refusal;
use pinion_capnp::convert::{DecodeError, check_length, list_length};
use pinion_capnp::interface::{Answer, Call};
use pinion_capnp::limits::RequestLimits;
use pinion_types::{PeerId, RegionId, Term};

/// Asks whether these peers are still in these terms.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfirmTerms(pub Vec<(RegionId, PeerId, Term)>);

/// The answer for each peer of a [`ConfirmTerms`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Confirmed(pub Vec<bool>);

impl Call for ConfirmTerms {
    type Params = confirm_terms_params::Owned;
    type Answer = Confirmed;

    fn write(&self, params: confirm_terms_params::Builder<'_>) {
        let mut list = params.init_peers(list_length(self.0.len()));
        for (index, (region, peer, term)) in (0..).zip(&self.0) {
            let mut row = list.reborrow().get(index);
            row.set_region_id(region.0);
            row.set_peer_id(peer.0);
            row.set_term(term.0);
        }
    }

    fn read(
        params: confirm_terms_params::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let list = params.get_peers()?;
        check_length("the number of peers", list.len(), MESSAGES_MAX)?;
        let rows = list.iter().map(|row| {
            (RegionId(row.get_region_id()), PeerId(row.get_peer_id()), Term(row.get_term()))
        });
        Ok(Self(rows.collect()))
    }

    fn words(&self) -> usize {
        3 * self.0.len()
    }
}

impl Answer for Confirmed {
    type Results = confirm_terms_results::Owned;

    fn write(&self, results: confirm_terms_results::Builder<'_>) {
        let mut list = results.init_confirmed(list_length(self.0.len()));
        for (index, is_confirmed) in (0..).zip(&self.0) {
            list.set(index, *is_confirmed);
        }
    }

    fn read(
        results: confirm_terms_results::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        let list = results.get_confirmed()?;
        check_length("the number of peers", list.len(), MESSAGES_MAX)?;
        Ok(Ok(Self(list.iter().collect())))
    }

    fn words(&self) -> usize {
        self.0.len() / 64
    }
}
