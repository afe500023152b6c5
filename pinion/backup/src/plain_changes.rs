//! Finds change files that are not encrypted, in a destination whose owner expects encryption.
//! `follow` of a release without encryption writes such files, whatever the backups have.

use crate::format::changes::Span;
use crate::history::History;
use crate::{BackupId, Destination};
use futures_util::{StreamExt as _, stream};
use pinion_runtime::cold::ColdBuffer as _;
use pinion_runtime::compiled_once;
use pinion_types::Timestamp;

/// Files whose start is read. A follower writes thousands in a day, all in the same way.
const SAMPLED_MAX: usize = 1000;
/// Files whose start is read at the same time.
const PARALLEL: usize = 16;

/// A warning if a sample of the change files has plain ones. It never fails a command: what cannot
/// be listed or read is passed over.
pub async fn plain_changes(destination: &Destination) -> Option<String> {
    warning(destination).await
}

#[compiled_once(?Send)]
async fn warning(destination: &Destination) -> Option<String> {
    let history = History::of(destination).await.ok()?;
    let newest = destination.backups().await.ok()?.pop();
    let examine = async |span: Span| destination.is_plain(&span.path()).await.then_some(span);
    let chosen = choose(history.spans(), newest);
    let mut found = stream::iter(chosen).map(examine).cold_buffered(PARALLEL);
    let (mut first, mut through) = (None::<Span>, Timestamp(0));
    while let Some(examined) = found.next().await {
        if let Some(span) = examined {
            first.get_or_insert(span);
            through = through.max(span.through);
        }
    }
    let dates = crate::Dates::for_messages(destination).await;
    first.map(|first| {
        format!(
            "warning: changes between {} and {} are not encrypted, such as {}; `follow` encrypts \
             only with --key-file, and from release 0.3.0 on",
            dates.text(first.after),
            dates.text(through),
            destination.locate(&first.path())
        )
    })
}

/// Files at even distances from the last one. A file without commits hides nothing, but after the
/// newest backup it shows how a follower writes.
fn choose(spans: &[Span], newest: Option<BackupId>) -> Vec<Span> {
    let counts = |span: &&Span| !span.is_empty || Some(BackupId::at(span.through)) > newest;
    let count = spans.iter().filter(counts).count();
    let stride = count.div_ceil(SAMPLED_MAX);
    let is_chosen = |(index, _): &(usize, &Span)| (count - 1 - index).is_multiple_of(stride);
    spans.iter().filter(counts).enumerate().filter(is_chosen).map(|(_, span)| *span).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_history_is_sampled() {
        let span = |at| Span { after: Timestamp(at), through: Timestamp(at + 1), is_empty: false };
        let spans: Vec<_> = (0..100_000).map(span).collect();
        let sample = choose(&spans, None);
        assert_eq!((sample.len(), sample.last()), (SAMPLED_MAX, spans.last()));
        assert_eq!(choose(&spans[..SAMPLED_MAX], None), spans[..SAMPLED_MAX]);
        assert_eq!(choose(&[], None), []);
    }
}
