//! Tests of changes of the table.

use super::*;
use crate::Access;

const HOUR: Duration = Duration::from_hours(1);
const NOW: TimeBounds = TimeBounds::exactly(ClusterTime::from_ms(3_600_000));

fn after(changes: &[Change]) -> Result<Table, Error> {
    changes.iter().try_fold(Table::default(), |table, change| table.changed(change, NOW))
}

fn role(name: &str) -> Change {
    Change::SetRole(name.into(), Prefixes::new(Vec::new(), vec![name.into()]))
}

fn user(roles: &[&str]) -> Change {
    Change::SetUser("app".into(), roles.iter().map(|role| (*role).into()).collect())
}

fn token(user: Option<&str>) -> Change {
    Change::AddToken { hash: Digest::of(b"t"), user: user.map(Into::into), valid_for: Some(HOUR) }
}

#[test]
fn a_user_has_the_keys_of_all_its_roles_and_its_tokens_go_with_it() {
    let table = after(&[role("a"), role("b"), user(&["a", "b"]), token(Some("app"))]).unwrap();
    let rights = table.rights_of("app").unwrap();
    assert_eq!(rights.prefixes().unwrap().list(Access::Read), [b"a", b"b"]);
    assert!(!rights.is_monitor());
    assert_eq!(table.changed(&token(Some("app")), NOW).unwrap().version, table.version);
    let table = table.changed(&Change::RemoveUser("app".into()), NOW).unwrap();
    assert!(table.tokens.is_empty() && table.rights_of("app").is_none());
}

#[test]
fn changes_that_make_no_sense_are_refused() {
    let large = Prefixes::new(vec![vec![0; BYTES_MAX]], Vec::new());
    for (changes, why) in [
        (vec![user(&["a"])], "no role a"),
        (vec![role("admin")], "built in"),
        (vec![role("a b")], "is no name"),
        (vec![role("a"), user(&["a"]), Change::RemoveRole("a".into())], "user app has"),
        (vec![token(Some("app"))], "no user app"),
        (vec![Change::RemoveToken(7)], "no token"),
        (vec![Change::SetRole("a".into(), large)], "no room"),
    ] {
        assert!(after(&changes).unwrap_err().to_string().contains(why), "{why}");
    }
}

#[test]
fn a_join_token_is_good_for_one_key_until_it_expires() {
    let mut table = after(&[token(None)]).unwrap();
    let mut spend = |key: &[u8], now| {
        let spent =
            table.spend((Digest::of(b"t"), Digest::of(key)), StoreId(3), ClusterTime::of_date(now));
        spent.map_err(|error| error.to_string())
    };
    assert_eq!(
        [spend(b"a", NOW.earliest.since_epoch()), spend(b"a", NOW.earliest.since_epoch())],
        [Ok(StoreId(4)), Ok(StoreId(4))]
    );
    assert!(spend(b"b", NOW.earliest.since_epoch()).unwrap_err().contains("spent for store 4"));
    assert!(spend(b"a", 2 * HOUR).unwrap_err().contains("has expired"));
    let mut table = table.changed(&Change::Revoke(Digest::of(b"a")), NOW).unwrap();
    let again = table.spend((Digest::of(b"t"), Digest::of(b"a")), StoreId(3), NOW.earliest);
    assert!(again.unwrap_err().to_string().contains("was revoked"));
    let mut table = after(&[user(&[]), token(Some("app"))]).unwrap();
    assert!(table.spend((Digest::of(b"t"), Digest::default()), StoreId(1), NOW.earliest).is_err());
}

fn limit(calls: Option<u64>, bytes: Option<u64>) -> Change {
    Change::SetLimit("app".into(), UserLimit::new(calls, bytes, false))
}

fn quota(name: &str, prefix: &str, bytes: u64) -> Change {
    Change::SetQuota(name.into(), Quota::new(prefix, bytes))
}

#[test]
fn a_limit_stays_with_its_user_and_rests_while_that_is_an_administrator() {
    let table = after(&[user(&[]), limit(Some(5), None), user(&[ADMIN])]).unwrap();
    assert_eq!(table.limit_of("app"), None);
    let table = table.changed(&user(&[MONITOR]), NOW).unwrap();
    assert_eq!(table.limit_of("app"), Some(UserLimit::new(Some(5), None, false)));
    let table = table.changed(&Change::RemoveUser("app".into()), NOW).unwrap();
    assert!(!table.has_limits());
}

#[test]
fn limits_and_quotas_that_make_no_sense_are_refused() {
    for (change, why) in [
        (limit(Some(0), None), "a limit of 0"),
        (limit(Some(1), Some(0)), "a limit of 0"),
        (limit(None, Some(u64::MAX)), "too large"),
        (limit(None, None), "needs a rate"),
        (Change::SetLimit("\x1b".into(), UserLimit::default()), r"no user \u{1b}"),
        (Change::RemoveLimit("app".into()), "has no limit"),
        (Change::RemoveLimit("other".into()), "no user other"),
        (quota("b", "b/", 0), "a quota of 0"),
        (quota("b", "b/", (1 << 53) + 1), "too large"),
        (quota("b c", "b/", 1), "is no name"),
        (quota("b", "a/", 1), "the quota a has the same prefix"),
        (quota("b", &"b".repeat(4097), 1), "4096 bytes at most"),
        (Change::RemoveQuota("b".into()), "no quota b"),
    ] {
        let error = after(&[user(&[]), quota("a", "a/", 1), change]).unwrap_err();
        assert!(error.to_string().contains(why), "{error}");
    }
}

#[test]
fn prefixes_may_overlap_and_the_last_quota_can_still_be_changed() {
    let nested = |length| quota(&format!("q{length}"), &"a".repeat(length), 1);
    let table = after(&(0..crate::limits::QUOTAS_MAX).map(nested).collect::<Vec<_>>()).unwrap();
    let error = table.changed(&quota("more", "b", 1), NOW).unwrap_err();
    assert!(error.to_string().contains("256 quotas at most"), "{error}");
    assert_eq!(table.changed(&quota("q0", "", 2), NOW).unwrap().quotas["q0"].bytes_max, 2);
}

#[test]
fn only_the_built_in_role_makes_backups() {
    let role = |name: &str| Change::SetRole(name.to_owned(), Prefixes::default());
    let user = |role: &str| Change::SetUser("ada".to_owned(), [role.to_owned()].into());
    let said = Table::default().changed(&user("backup"), NOW).unwrap_err().to_string();
    assert!(said.contains(BACKUP), "{said}");
    assert!(check_name(BACKUP).is_err() && Table::default().changed(&role(BACKUP), NOW).is_err());

    let stored = Table::default().changed(&role("backup"), NOW).unwrap();
    let stored = stored.changed(&user("backup"), NOW).unwrap();
    let built_in = stored.changed(&user(BACKUP), NOW).unwrap();
    assert!(!stored.has_backup_user() && built_in.has_backup_user());
    let [without, with] = [stored, built_in].map(|table| table.rights_of("ada").unwrap());
    assert!(!without.is_backup_user() && with.is_backup_user());
    assert!(!with.is_monitor() && !with.has_any(Access::Read));
    // A session that loses the role must end.
    assert!(with.include(&without) && !without.include(&with));
}
