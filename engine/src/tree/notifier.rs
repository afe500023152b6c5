//! A tree tells its engine that its need for maintenance may have changed.

use pinion_types::RegionId;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The regions whose trees have changed since the engine last looked.
pub(crate) type Changed = Rc<RefCell<Vec<RegionId>>>;

/// Reports one change of a tree: of the size of its memtables, of its tables, its debt, its damage
/// or its obsolete files. Then it is silent until it is armed again.
#[derive(Default)]
pub(crate) struct ChangeNotifier(Cell<Option<(RegionId, Changed)>>);

impl ChangeNotifier {
    pub(crate) fn arm(&self, id: RegionId, changed: Changed) {
        self.0.set(Some((id, changed)));
    }

    pub(crate) fn notify(&self) {
        if let Some((id, changed)) = self.0.take() {
            changed.borrow_mut().push(id);
        }
    }
}
