//! Tests of the records of removed users.

use super::*;

const KEY: Digest = Digest([7; 32]);

fn at(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn after(table: &Table, change: &Change) -> Table {
    table.changed(change, pinion_types::TimeBounds::default()).unwrap()
}

fn is_refused(table: &Table, cluster: &str, user: &str, issued_ms: u64) -> bool {
    let subject = Subject::new(cluster, Kind::Client, user).unwrap();
    table.removal_after(&subject, &KEY, at(issued_ms)).is_some()
}

#[test]
fn a_removal_refuses_the_earlier_certificates_of_one_user_and_cluster() {
    let table = after(&Table::default(), &Change::revoke_user(Some("shop"), "ada", at(5)));
    assert!(is_refused(&table, "shop", "ada", 5));
    assert!(!is_refused(&table, "shop", "ada", 6));
    assert!(!is_refused(&table, "shop", "bob", 5));
    assert!(!is_refused(&table, "bank", "ada", 5));
    let admin = Subject::new("shop", Kind::Admin, "ada").unwrap();
    assert_eq!(table.removal_after(&admin, &KEY, at(5)), None);
    assert!(is_refused(&after(&table, &Change::revoke_user(None, "ada", at(5))), "bank", "ada", 5));
}

#[test]
fn only_a_later_removal_replaces_one_and_ends_its_exceptions() {
    let removal = |ms| Change::revoke_user(Some("shop"), "ada", at(ms));
    let table = after(&Table::default(), &removal(5));
    assert_eq!(after(&table, &removal(4)), table);
    let table = after(&table, &Change::Revoke(exception("ada", &KEY, at(5))));
    assert!(!is_refused(&table, "shop", "ada", 1));
    let table = after(&table, &removal(9));
    assert!(is_refused(&table, "shop", "ada", 1));
    assert_eq!(table.removal_count(), 1);
}

#[test]
fn many_removals_take_bounded_space_and_admit_nobody() {
    let add = |name: &str| Change::SetUser(name.into(), BTreeSet::new());
    let mut table = after(&Table::default(), &Change::revoke_user(None, "again", at(1)));
    table = after(&after(&table, &add("again")), &add("steady"));
    let last = REMOVALS_MAX as u64 + 10;
    let removal =
        |time_ms: u64| Removal { user: hash(&time_ms.to_string()), cluster: ANY, time_ms }.encode();
    table.revoked.extend((2..last).map(removal));
    table = after(&table, &Change::Revoke(removal(last)));
    assert_eq!((table.removal_count(), table.removed_at(None, "2")), (REMOVALS_MAX, None));
    table = after(&after(&table, &add("2")), &add("steady"));
    assert!(is_refused(&table, "shop", "2", 2) && !is_refused(&table, "shop", "2", last));
    assert!(is_refused(&table, "shop", "again", 1) && !is_refused(&table, "shop", "again", 2));
    assert!(!is_refused(&table, "shop", "steady", 0));
}

#[test]
fn the_first_format_of_the_entries_is_read() {
    let [removal, exception] = [
        "72656d6f76656400fdee430d40bd57de8d9001d32c6a703d0000000000000102",
        "616c6c6f77656400a5882153045670a3d32724f341a428c11a19f590628909e3",
    ]
    .map(|it| it.parse::<Digest>().unwrap());
    assert_eq!(
        [RevocationKind::of(&removal), RevocationKind::of(&exception)],
        [RevocationKind::Removal, RevocationKind::Exception]
    );
    let mut table = Table { revoked: [removal].into(), ..Table::default() };
    assert_eq!(table.removed_at(Some("shop"), "ada"), Some(at(0x0102)));
    assert!(is_refused(&table, "shop", "ada", 0));
    table.revoked.insert(exception);
    assert!(!is_refused(&table, "shop", "ada", 0));
}
