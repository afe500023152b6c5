//! Letting a cluster go on after most voters of regions are lost for good, or after damage.

mod report;
mod tables;

use self::tables::{Findings, Outcome};
use super::{ClusterContext, named, say, warn};
use crate::cli::cluster::ClusterOutput;
use crate::commands::region::bound_for;
use pinion_client::{RegionRemains, Remains, StoreId};
use pinion_console::exit;
use pinion_console::printer::Output;
use pinion_console::table::Table;
use pinion_console::text::bound;
use serde_json::json;
use std::process::ExitCode;

impl ClusterContext {
    /// Says what is left of the cluster, and lets it go on without the lost stores if that is
    /// confirmed.
    pub(super) async fn recover(&self, lost: &[u64], confirmed: bool) -> anyhow::Result<ExitCode> {
        let stores: Vec<StoreId> = lost.iter().copied().map(StoreId).collect();
        if !confirmed || self.dry_run {
            let remains = self.cluster.remains().await?;
            let findings = match lost {
                [] => Findings::check(&self.cluster, &remains).await?,
                _ => Findings::default(),
            };
            let is_sound = findings.damaged.is_empty() && findings.unread.is_empty();
            if confirmed && is_sound {
                self.cluster.check_recovery(&stores).await?;
            }
            self.show_remains(&remains, &findings, is_sound)?;
            let is_done = confirmed || (remains.is_whole() && is_sound);
            return Ok(ExitCode::from(if is_done { 0 } else { exit::NOT_FOUND }));
        }
        if lost.is_empty() {
            return self.recover_from_damage().await;
        }
        let rest = self.cluster.recover(&stores).await?;
        let id = rest.id();
        if self.output == ClusterOutput::Json {
            say(&json!({"cluster": format!("{id:016x}"), "lost_stores": lost}))?;
            return Ok(ExitCode::SUCCESS);
        }
        say(&format_args!("every region serves again, in cluster {id:016x}"))?;
        say(
            &"the regions get their other replicas as far as there are stores: start new ones with \
              an empty directory and --join, and wait with `pinion cluster status --wait`",
        )?;
        Ok(ExitCode::SUCCESS)
    }

    /// Prints what was done, also if a part has failed.
    async fn recover_from_damage(&self) -> anyhow::Result<ExitCode> {
        let mut outcome = Outcome {
            on_loss: Some(report::warn_of_loss),
            on_continue: Some(report::warn_of_region),
            ..Outcome::default()
        };
        let recovered = outcome.recover(&self.cluster).await;
        let is_done = recovered.is_ok() && outcome.failed.is_empty();
        let cluster = format!("{:016x}", self.cluster.id());
        if self.output != ClusterOutput::Json {
            let mut lines = report::outcome_lines(&outcome);
            lines.extend(
                is_done.then(|| format!("every region serves again, in cluster {cluster}")),
            );
            lines.iter().try_for_each(|line| say(line))?;
        } else if is_done
            || !outcome.replaced.is_empty()
            || !outcome.lost.is_empty()
            || !outcome.continued.is_empty()
        {
            let mut json = json!({"cluster": cluster, "lost_stores": []});
            report::add_outcome(&mut json, &outcome);
            say(&json)?;
        }
        for (region, failure) in &outcome.failed {
            warn(&format!("region {region} is not recovered: {}", failure.why));
        }
        recovered?;
        anyhow::ensure!(is_done, "not all regions are recovered: remove the cause, and try again");
        Ok(ExitCode::SUCCESS)
    }

    fn show_remains(
        &self,
        remains: &Remains,
        findings: &Findings,
        is_sound: bool,
    ) -> anyhow::Result<()> {
        let ids = |stores: &[StoreId]| stores.iter().map(|store| store.0).collect::<Vec<_>>();
        let (reached, missing) = (ids(&remains.reached), ids(&remains.missing));
        let stopped: Vec<&RegionRemains> = remains.stopped().collect();
        let ranges =
            || remains.lost_ranges.iter().map(|(start, end)| (bound(start, "-"), bound(end, "+")));
        if self.output == ClusterOutput::Json {
            let region = |there: &&RegionRemains| {
                let store = there.newest.0;
                json!({"id": there.region.id.0, "goes_on_from_store": store.0})
            };
            let mut json = json!({
                "cluster": format!("{:016x}", self.cluster.id()),
                "stores_that_answer": reached,
                "stores_that_do_not": missing,
                "regions": remains.regions.len(),
                "regions_without_majority": stopped.iter().map(region).collect::<Vec<_>>(),
                "lost_ranges": ranges().collect::<Vec<_>>(),
            });
            report::add_findings(&mut json, findings);
            return say(&json);
        }
        say(&format_args!("stores   {}{}", reached.len(), named("do not answer", &missing)))?;
        report::findings_lines(findings).iter().try_for_each(|line| say(line))?;
        if remains.is_whole() && is_sound {
            say(&"every region has a majority of its voters: there is nothing to recover")?;
        }
        if remains.is_whole() {
            return Ok(());
        }
        say(&format_args!(
            "regions  {} of {} have no majority. What had not reached these stores is lost:",
            stopped.len(),
            remains.regions.len()
        ))?;
        let mut table = Table::new(&["region", "start", "end", "continues from store"]);
        for there in &stopped {
            table.row(vec![
                there.region.id.to_string(),
                bound_for(Output::Plain, &there.region.start, "-"),
                bound_for(Output::Plain, &there.region.end, "+"),
                there.newest.0.to_string(),
            ]);
        }
        say(&table.text().trim_end())?;
        for (start, end) in ranges() {
            say(&format_args!("no copy is left of the keys from {start} to {end}"))?;
        }
        if missing.is_empty() {
            return say(
                &"\nNothing was changed. All stores answer, and their logs name the damaged files. \
                  Replicas fetch from each other what they can, so look again in a minute. To go \
                  on without the damaged writes:\n  pinion cluster recover --damaged --yes",
            );
        }
        let lost: Vec<String> = missing.iter().map(u64::to_string).collect();
        say(&format_args!(
            "\nNothing was changed. Start the missing stores again if you can: then nothing is \
             lost. If their disks are lost for good:\n  pinion cluster recover --lost {} --yes",
            lost.join(",")
        ))
    }
}
