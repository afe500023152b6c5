//! The identity of one connection over its life.
//!
//! A session is judged again whenever the gate has changed, and once a second. Rights that are
//! gained hold at once. A session that loses any is ending: its client connects anew, and
//! what it has begun under the old rights has some seconds to finish. A new limit holds at once,
//! and ends nothing.

use crate::audit::Event;
use crate::{Access, Barred, Gate, Proof, Rights, Secret, UserLimit};
use pinion_runtime::{Instant, now};
use pinion_types::Owner;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// How often a session is judged again although the gate has not changed.
const REVIEW_EVERY: Duration = Duration::from_secs(1);

/// Who is at the other end of a connection, and what it may do.
pub struct Session {
    gate: Gate,
    proof: Proof,
    address: Option<SocketAddr>,
    who: String,
    /// That of the user, as of the last review that it has passed.
    generation: Option<u64>,
    rights: Rc<Rights>,
    limit: Option<(String, UserLimit)>,
    /// The generations of the gate and of its credentials at the last review.
    seen: (u64, u64),
    review_at: Instant,
    ending_since: Option<Instant>,
}

impl Session {
    /// Judges a new connection, and notes that in the audit log.
    pub fn open(gate: &Gate, proof: Proof, address: Option<SocketAddr>) -> Result<Self, Barred> {
        // The authorities may have changed during the handshake.
        let seen = (gate.generation(), gate.credentials().generation());
        let judged = gate.check_chain(&proof).and_then(|()| gate.judge(&proof));
        let (who, rights) = audited(gate, &proof, address, judged)?;
        gate.count_plain().fetch_add(proof.is_plain().into(), Relaxed);
        let (gate, rights, review_at) = (gate.clone(), Rc::new(rights), now() + REVIEW_EVERY);
        let limit = gate.limit_of(&proof);
        let generation = generation_of(&gate, &who);
        Ok(Self {
            gate,
            proof,
            address,
            who,
            generation,
            rights,
            limit,
            seen,
            review_at,
            ending_since: None,
        })
    }

    /// Gives a session without an identity that of a token.
    pub fn log_in(&mut self, token: &Secret) -> Result<(), Barred> {
        let proof = self.proof.with_token(token);
        let judged = match *self.rights {
            Rights::Anonymous => self.gate.judge(&proof),
            _ => Err(Barred::Refused(format!("{} cannot log in with a token", self.who))),
        };
        let (who, rights) = audited(&self.gate, &proof, self.address, judged)?;
        self.generation = generation_of(&self.gate, &who);
        (self.proof, self.who, self.rights) = (proof, who, Rc::new(rights));
        self.limit = self.gate.limit_of(&self.proof);
        Ok(())
    }

    /// Judges the session again if that is due. Each poll of a connection begins with this.
    pub fn review(&mut self, now: Instant) {
        let generation = self.gate.generation();
        if generation == self.seen.0 && now < self.review_at {
            return;
        }
        let credentials = self.gate.credentials().generation();
        let trusted =
            if credentials == self.seen.1 { Ok(()) } else { self.gate.check_chain(&self.proof) };
        (self.seen, self.review_at) = ((generation, credentials), now + REVIEW_EVERY);
        self.limit = self.gate.limit_of(&self.proof);
        let goes_on = match trusted.and_then(|()| self.gate.judge(&self.proof)) {
            Ok((_, rights)) => {
                // A client asks for its capabilities only when it connects.
                let has_all = rights.include(&self.rights)
                    && rights.has_any(Access::Read) == self.rights.has_any(Access::Read);
                self.rights = Rc::new(rights);
                self.generation = generation_of(&self.gate, &self.who);
                has_all
            }
            Err(Barred::Refused(_)) => {
                self.rights = Rc::default();
                false
            }
            // What it has begun may still finish.
            Err(_) => false,
        };
        if !goes_on {
            self.ending_since.get_or_insert(now);
        }
    }

    /// Since when the session takes no new work.
    pub fn ending_since(&self) -> Option<Instant> {
        self.ending_since
    }

    /// Who it is, for people.
    pub fn who(&self) -> &str {
        &self.who
    }

    /// How it owns leases and holds.
    pub fn owner(&self) -> Owner<'_> {
        Owner { name: user_in(&self.who).unwrap_or(&self.who), generation: self.generation }
    }

    /// What it may do now.
    pub fn rights(&self) -> &Rc<Rights> {
        &self.rights
    }

    /// The user's name and limit, as of the last review. Only a user who is no administrator can
    /// have one.
    pub fn limit(&self) -> Option<(&str, UserLimit)> {
        self.limit.as_ref().map(|(user, limit)| (user.as_str(), *limit))
    }

    /// The store's buckets for that limit, if it has a rate.
    pub fn buckets(&self) -> Option<std::sync::Arc<crate::rates::Buckets>> {
        self.gate.rates().of(self.limit()?.0)
    }

    /// Adds an entry to the audit log. A store without certificates keeps none.
    pub fn record(&self, event: Event, detail: &str) {
        if self.gate.credentials().mode() != crate::Mode::Plain {
            self.gate.audit().record(event, &self.who, self.address, detail);
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.gate.count_plain().fetch_sub(self.proof.is_plain().into(), Relaxed);
    }
}

fn user_in(who: &str) -> Option<&str> {
    who.strip_prefix("user ")
}

fn generation_of(gate: &Gate, who: &str) -> Option<u64> {
    gate.table().owner(user_in(who)?).generation
}

fn audited(
    gate: &Gate,
    proof: &Proof,
    address: Option<SocketAddr>,
    judged: Result<(String, Rights), Barred>,
) -> Result<(String, Rights), Barred> {
    match &judged {
        Ok((_, Rights::Anonymous | Rights::Unchecked | Rights::Store(_))) => {}
        Ok((who, _)) => gate.audit().record(Event::Login, who, address, &proof.describe()),
        Err(why) => {
            let detail = format!("{}: {why}", proof.describe());
            gate.audit().record(Event::LoginFailed, "", address, &detail);
        }
    }
    judged
}
