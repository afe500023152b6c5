//! Who may see the pages of a store with certificates: monitors, administrators and stores. Probes
//! need TLS, but no identity.

use super::http::{BAD_REQUEST, FORBIDDEN, Request, Response, UNAUTHORIZED, UNAVAILABLE};
use super::pages::Page;
use super::socket::Socket;
use pinion_runtime::{Instant, now};
use pinion_security::audit::Event;
use pinion_security::{Barred, Gate, Rights};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

/// The audit log has one login of a visitor in this time. The live view asks every second.
const VISIT: Duration = Duration::from_mins(10);

thread_local! {
    /// When each certificate or token was last put in the audit log by the status port's thread.
    static VISITS: RefCell<BTreeMap<String, Instant>> = const { RefCell::new(BTreeMap::new()) };
}

fn is_new_visit(proof: &str) -> bool {
    VISITS.with_borrow_mut(|visits| {
        visits.retain(|_, begun| begun.elapsed() < VISIT);
        !visits.contains_key(proof) && visits.insert(proof.to_owned(), now()).is_none()
    })
}

/// The response to a request that is refused.
pub(super) fn refusal(gate: &Gate, socket: &Socket, request: &Request) -> Option<Response> {
    let refuse = |status, text: &str| Some(Response::text(status, format!("{text}\n")));
    let Some(mut proof) = socket.proof() else { return Some(Response::refusal(BAD_REQUEST)) };
    if proof.is_plain() {
        return gate.judge(&proof).err().and(refuse(BAD_REQUEST, "this store takes only https"));
    }
    if Page::at(&request.target).is_some_and(|page| page != Page::Metrics) {
        return None;
    }
    if let Some(token) = &request.token {
        proof = proof.with_token(token);
    }
    match gate.judge_by_last_copy(&proof) {
        Ok((who, rights)) if rights.is_monitor() => {
            let detail = format!("{}, at the status port", proof.describe());
            if is_new_visit(&detail) {
                gate.audit().record(Event::Login, &who, socket.address(), &detail);
            }
            None
        }
        Ok((_, Rights::Anonymous)) => {
            refuse(UNAUTHORIZED, "give a monitor's certificate, or its token as the password")
        }
        Ok((who, _)) => {
            gate.audit().record(Event::Refused, &who, socket.address(), "see the status pages");
            refuse(FORBIDDEN, &format!("{who} may not see this page: it needs the role monitor"))
        }
        Err(why @ Barred::Unconfirmed) => refuse(UNAVAILABLE, &why.to_string()),
        Err(why) => {
            let detail = format!("{}: {why}", proof.describe());
            gate.audit().record(Event::LoginFailed, "", socket.address(), &detail);
            refuse(UNAUTHORIZED, &why.to_string())
        }
    }
}
