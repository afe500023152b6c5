//! `pinion cluster merge` and `move-core`.

use super::ClusterContext;
use pinion_client::{MergeRegions, MoveToCore, RegionId, StoreId};
use pinion_types::CoreId;

impl ClusterContext {
    pub(super) async fn merge(&self, regions: [u64; 2]) -> anyhow::Result<()> {
        let call = MergeRegions { regions: regions.map(RegionId), dry_run: self.dry_run };
        self.print(&[self.cluster.merge(call).await?])
    }

    pub(super) async fn move_core(&self, region: u64, store: u64, core: u16) -> anyhow::Result<()> {
        let call =
            MoveToCore { region: RegionId(region), core: CoreId(core), dry_run: self.dry_run };
        self.print(&[self.cluster.move_to_core(StoreId(store), call).await?])
    }
}
