//! Lists and closes the connections of all cores of a store.

use crate::frontend::services::CoreServices;
use futures_util::future::join_all;
use pinion_capnp::admin::{ClientList, ListClients};
use pinion_capnp_server::CallContext;
use pinion_runtime::{compiled_once, now};
use pinion_types::CoreId;
use std::time::Duration;

/// How long a core may take to answer.
const ANSWER_MAX: Duration = Duration::from_millis(500);

/// The connections that match. With `closed_by`, all are closed but the one with that budget.
#[compiled_once(?Send)]
pub(super) async fn serve(
    services: &CoreServices,
    request: ListClients,
    closed_by: Option<&CallContext>,
) -> ClientList {
    let closes = closed_by.is_some();
    let own = closed_by.map(|it| it.presence().caller().id().number);
    let mut all = of_core(services, &request, closes, own);
    let deadline = now() + ANSWER_MAX;
    let ask = async |core: CoreId| {
        let request = request.clone();
        let list = async move |services: CoreServices| of_core(&services, &request, closes, None);
        (core, services.core.timer().until(deadline, services.core.call_at_once(core, list)).await)
    };
    for (core, answer) in join_all(services.core.other_cores().map(ask)).await {
        match answer {
            Some(Ok(list)) => all.add(list),
            _ => all.silent_cores.push(core),
        }
    }
    all.sort_and_cut(&request);
    all
}

fn of_core(
    services: &CoreServices,
    request: &ListClients,
    closes: bool,
    spared: Option<u64>,
) -> ClientList {
    let pool = services.calls.pool();
    pool.map_or_default(|pool| pool.clients(services.core.id(), request, closes, spared))
}
