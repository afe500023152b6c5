//! A benchmark by a user who may not see the cluster's state.

use super::{Home, Value, text};

#[test]
fn a_user_without_the_role_monitor_is_told_why_the_stores_side_is_missing() {
    let (home, _store) = Home::secure();
    home.done("user add app --write user --certs admin");
    home.done("cert client app --out app --certs admin");
    home.soon_done("raw put user 1 --certs app");
    for (user, stores) in [("app", 0), ("admin", 1)] {
        let line = "bench raw --records 10 --connections 1 --rate 100 --duration 200ms --reports .";
        let done = home.attempt(&format!("{line} --name of-{user} --certs {user}"));
        let said = text(&done.stderr);
        assert!(done.status.success() && !said.contains("cannot see this one"), "{said}");
        assert_eq!(said.contains("needs the role monitor"), stores == 0, "{said}");
        let summary: Value = home.read(&format!("of-{user}/summary.json")).parse().unwrap();
        assert_eq!(summary["stores_side"]["stores"].as_array().unwrap().len(), stores);
        assert_eq!(summary["cluster"]["connections"], "tls");
    }
}
