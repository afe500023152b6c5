//! Who may see and reload the settings of a secure store.

use super::{Home, wait_for};

#[test]
fn administrators_and_the_stores_own_user_reload_and_are_audited() {
    let (home, _store) = Home::secure();
    home.done("cert monitor eve --out monitor --certs admin");
    assert!(home.done("cluster settings --certs monitor").contains("log.segment_size"));
    home.refused("cluster reload --certs monitor", &["may not call Admin.reload"]);
    home.done("cluster reload --certs admin");
    home.done("config reload --data-dir s1");
    let is_audited = |who: &str| {
        let audit = home.read("s1/audit.log");
        audit.lines().any(|line| line.contains(who) && line.contains("Reload { dry_run: false }"))
    };
    wait_for(|| is_audited("administrator admin") && is_audited("local user"));
}
