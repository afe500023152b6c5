//! The states that can come next, each with what happened.

use super::state::State;

/// What happened, to which transaction or region, and with which key.
pub(crate) type Label = (&'static str, usize, usize);

/// Successors of a state.
#[derive(Default)]
pub(crate) struct Steps(pub Vec<(State, Label)>);

impl Steps {
    pub(crate) fn push(&mut self, state: State, what: &'static str, who: usize, key: usize) {
        self.0.push((state, (what, who, key)));
    }

    /// Adds a step that has perhaps changed nothing, and then is none.
    pub(crate) fn push_if_new(
        &mut self,
        before: &State,
        state: State,
        what: &'static str,
        who: usize,
        key: usize,
    ) {
        if state != *before {
            self.push(state, what, who, key);
        }
    }
}
