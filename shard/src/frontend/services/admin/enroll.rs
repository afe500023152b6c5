//! Gives a new store its certificate, for a join token.

use crate::cluster::system_region::ClusterCall;
use crate::frontend::services::CoreServices;
use pinion_capnp::identity::{Enroll, Enrolled};
use pinion_capnp_server::link::{AccessReply, AccessRequest};
use pinion_security::audit::Event;
use pinion_security::{Authority, Certificate, Gate, Kind, Subject};
use pinion_types::{Refusal, StoreId};
use std::time::Duration;

/// When a new store should ask again at one that does not know the tokens yet.
const UNCONFIRMED_PAUSE: Duration = Duration::from_millis(500);

pub(super) async fn enroll(services: &CoreServices, call: Enroll) -> Result<Enrolled, Refusal> {
    let gate = services.core.gate().ok_or_else(|| Refusal::invalid("there is no TLS"))?;
    let signed = spend_and_sign(services, gate, &call).await;
    let token = format!("join token {:016x}", call.token.hash().id());
    let (store, certificate) = signed.inspect_err(|why| {
        gate.audit().record(Event::LoginFailed, "", None, &format!("{token}: {why}"));
    })?;
    let detail = format!("{token} is spent for certificate {}", certificate.key_id);
    gate.audit().record(Event::Admin, &format!("store {store}"), None, &detail);
    let authorities = gate.credentials().authorities().iter().map(Certificate::pem).collect();
    Ok(Enrolled { certificate: certificate.pem(), authorities })
}

async fn spend_and_sign(
    services: &CoreServices,
    gate: &Gate,
    call: &Enroll,
) -> Result<(StoreId, Certificate), Refusal> {
    let hash = call.token.hash();
    // A stranger must not cause work for the system region.
    if !gate.table().tokens.contains_key(&hash) {
        if !gate.is_confirmed() {
            return Err(Refusal::ServerBusy { retry_after: UNCONFIRMED_PAUSE });
        }
        return Err(Refusal::invalid(
            "the join token is unknown, or has expired: `pinion token create --join` makes one",
        ));
    }
    let cluster = gate.credentials().certificate().and_then(|own| own.organization);
    let (Some(authority), Some(cluster)) = (gate.credentials().signer(), cluster) else {
        return Err(pinion_capnp::no_authority_key(services.core.store()));
    };
    let sign = |store| {
        let subject = Subject::new(&cluster, Kind::Store(store), "")?;
        authority.sign(&subject, &call.public_key, &call.hosts, Authority::SIGNS_FOR)
    };
    let refused = |error: pinion_security::Error| Refusal::invalid(error.to_string());
    // A wrong key or host must not spend the token.
    let key_id = sign(services.core.store()).map_err(refused)?.key_id;
    let spend = ClusterCall::Access(AccessRequest::Spend(hash, key_id));
    match services.cluster.ask_system_region(spend).await?.access()? {
        AccessReply::Spent(store) => Ok((store, sign(store).map_err(refused)?)),
        _ => Err(Refusal::Internal("a join token was answered with something else".to_owned())),
    }
}
