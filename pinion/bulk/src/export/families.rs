//! Chooses the column family of a raw export. A file holds only one.

use anyhow::bail;
use pinion_client::{Cluster, Error, Scan};
use pinion_console::exit;
use pinion_console::failure::Failure;
use pinion_types::ColumnFamily;

/// Returns the family that the user has named. Without one it is the default family, and the
/// export is refused if that would leave out keys of the range.
pub(super) async fn choose(
    client: &Cluster,
    named: Option<ColumnFamily>,
    start: &[u8],
    end: &[u8],
) -> anyhow::Result<ColumnFamily> {
    if let Some(family) = named {
        return Ok(family);
    }
    let mut options = vec!["--cf default"];
    for (family, option) in [(ColumnFamily::Lock, "--cf lock"), (ColumnFamily::Write, "--cf write")]
    {
        if has_keys(client, family, start, end).await? {
            options.push(option);
        }
    }
    if options.len() > 1 {
        let message = format!(
            "the range has keys outside the default column family, and a file holds one family; \
             export each with {}",
            options.join(" or ")
        );
        bail!(Failure::new(exit::USAGE, message));
    }
    Ok(ColumnFamily::Default)
}

async fn has_keys(
    client: &Cluster,
    family: ColumnFamily,
    start: &[u8],
    end: &[u8],
) -> Result<bool, Error> {
    let mut rest = Some(start.to_vec());
    while let Some(start) = rest {
        let end_key = end.to_vec();
        let scan =
            Scan { family, start, end: end_key, limit: 1, keys_only: true, ..Scan::default() };
        let page = client.scan(scan).await?;
        if page.pairs.iter().next().is_some() {
            return Ok(true);
        }
        rest = page.resume.filter(|resume| end.is_empty() || resume.as_slice() < end);
    }
    Ok(false)
}
