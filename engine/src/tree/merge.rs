//! A tree's part in a merge of regions.

use super::{TableHandle, Tree, View};
use crate::Error;
use crate::manifest::TreeState;
use std::rc::Rc;

impl Tree {
    /// As [`install`](Self::install), for a state that also has the `added` tables. No compaction
    /// is under way, so nobody reads between the two steps.
    pub(crate) async fn install_with(
        &self,
        state: TreeState,
        added: &[Rc<TableHandle>],
    ) -> Result<(), Error> {
        let view = self.view();
        let version = Rc::new(view.version.with(&[], added));
        self.set_view(View { active: view.active.clone(), rotated: view.rotated.clone(), version });
        self.0.gaps.clear();
        self.note_merged(added);
        self.install(state).await?;
        self.look_for_damage();
        Ok(())
    }
}
