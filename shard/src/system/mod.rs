//! The services that run where the system region is led, and each store's side of them.
//!
//! - `calls`: the way to all of them;
//! - `stores`: the list of stores; `addresses`: keeps this store in it, and learns of the others;
//! - `oracle`: issues timestamps; `timestamps`: asks for them;
//! - `safe_points`: decides which versions may be removed; `garbage`: removes them;
//! - `scheduler`, `scheduler_admin`: decide which stores keep and lead regions; `heartbeat`:
//!   reports to the scheduler, and executes its steps; `dry_run`: checks a change;
//! - `formats`: decides when the cluster adopts a stored format;
//! - `leases`: grants, prolongs and ends leases;
//! - `merges`: decides which regions merge;
//! - `settings`: the settings of the cluster, and the options of rules.

mod addresses;
mod calls;
mod dry_run;
mod garbage;
mod heartbeat;
mod timestamps;
