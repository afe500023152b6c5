//! Whose the restored leases are. That of a removed user goes to no later user of the name.

use crate::Error;
use crate::format::manifest::Manifest;
use crate::users::read_table;
use pinion_client::lease_record::Grant;
use pinion_client::{Cluster, LeaseId, Timestamp};
use pinion_types::Owner;
use std::collections::BTreeMap;

/// Gives each grant its owner in the cluster, which must have its users and revocations by now.
pub(super) async fn assign(
    cluster: &Cluster,
    manifest: &Manifest,
    grants: &mut BTreeMap<LeaseId, Vec<u8>>,
) -> Result<(), Error> {
    let of_user = |value: &[u8]| Grant::decode(value).ok().filter(|it| !it.owner.is_empty());
    if grants.values().all(|value| of_user(value).is_none()) {
        return Ok(());
    }
    let saved = manifest.configuration.access.as_ref();
    let backup = saved.map_or_default(|users| users.table(&BTreeMap::new()));
    let table = read_table(cluster).await?;
    for (id, value) in grants {
        let Some(mut grant) = of_user(value) else { continue };
        let granted_ms = Timestamp(u64::from(*id)).nominal_time().ms();
        let owner = table.restored_owner(&backup, Owner::parse(&grant.owner), granted_ms);
        grant.owner = owner.to_string();
        *value = grant.encode();
    }
    Ok(())
}
