//! Says which access a name still has, after a command has taken some away.
//!
//! The cluster has no list of certificates, so a note can only say which ones would still work.

use futures_util::future::join_all;
use pinion_client::Cluster;
use pinion_runtime::time::timeout;
use pinion_security::table::Token;
use pinion_security::{Access, Kind, Mode, Prefixes, Rights, Subject, Table};
use pinion_types::ClusterTime;
use pinion_types::key::Escaped;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a command waits for the list of stores, and for each store's mode.
const ASK_MAX: Duration = Duration::from_secs(1);

/// Prints the notes, if there are any, and names the stores that ask for no identity at all. They
/// go to standard error, because programs read the output.
pub(crate) async fn say(cluster: &Cluster, notes: Vec<String>) {
    if notes.is_empty() {
        return;
    }
    for note in notes {
        eprintln!("pinion: note: {note}");
    }
    say_open_stores(cluster).await;
}

/// The time by which the notes leave out expired tokens. They name all if it is unknown.
pub(crate) async fn time(cluster: &Cluster) -> ClusterTime {
    timeout(ASK_MAX, cluster.time()).await.and_then(Result::ok).unwrap_or_default().earliest
}

/// Names the stores that ask for no identity at all.
pub(super) async fn say_open_stores(cluster: &Cluster) {
    let stores = timeout(ASK_MAX, cluster.stores()).await.and_then(Result::ok).unwrap_or_default();
    let stores = stores.iter().filter(|it| !it.addresses.is_empty()).map(|it| it.id);
    let ask = async |id| {
        let state = timeout(ASK_MAX, cluster.security(id)).await?.ok()?;
        (state.mode != Mode::Tls).then_some(id)
    };
    for id in join_all(stores.map(ask)).await.into_iter().flatten() {
        eprintln!("pinion: note: store {id} still lets everybody in who connects without TLS");
    }
}

/// The notes of `user remove`.
pub(super) fn after_user_removal(table: &Table, name: &str) -> Vec<String> {
    let role = (table.roles.contains_key(name))
        .then(|| format!("the role {name} is left: `pinion role remove {name}` removes it"));
    [without_user(name)].into_iter().chain(role).collect()
}

/// The notes of `user set`. There are none unless the user has lost one of its `earlier` roles.
pub(super) fn after_new_roles(
    table: &Table,
    name: &str,
    earlier: &BTreeSet<String>,
) -> Vec<String> {
    if table.users.get(name).is_none_or(|roles| earlier.is_subset(roles)) {
        return Vec::new();
    }
    of_user(table, name).into_iter().chain([without_user(name)]).collect()
}

/// The notes of `role set`. They name each user of the role who keeps, by another role, some of the
/// `earlier` access that this one has lost.
pub(super) fn after_new_prefixes(table: &Table, role: &str, earlier: &Prefixes) -> Vec<String> {
    let Some(keys) = table.roles.get(role) else { return Vec::new() };
    let keeps = |rights: &Rights, access| {
        let mut lost = earlier.list(access).iter().filter(|it| !keys.has_key(access, it));
        let own = rights.prefixes().map_or(&[][..], |own| own.list(access));
        lost.any(|lost| {
            let mut of_others = own.iter().filter(|it| !keys.has_key(access, it));
            rights.has_all_keys()
                || of_others.any(|it| it.starts_with(lost) || lost.starts_with(it))
        })
    };
    let keeps_any = |user: &&String| {
        table
            .rights_of(user)
            .is_some_and(|it| keeps(&it, Access::Read) || keeps(&it, Access::Write))
    };
    let users = table.users.iter().filter(|(_, roles)| roles.contains(role)).map(|(user, _)| user);
    users.filter(keeps_any).filter_map(|user| of_user(table, user)).collect()
}

/// The notes of `token revoke`.
pub(super) fn after_token_removal(table: &Table, token: &Token, now: ClusterTime) -> Vec<String> {
    match (&token.user, token.spent) {
        (Some(name), _) => of_name(table, name, "a certificate", now),
        (None, Some((store, _))) => vec![format!(
            "store {store} keeps the certificate that it got for this token: `pinion cert revoke` \
             ends that"
        )],
        (None, None) => tokens(table, None, now)
            .map(|ids| format!("new stores can still join with {ids}"))
            .into_iter()
            .collect(),
    }
}

/// The notes of `cert revoke`. `has_authority` says whether the owner's folder has `ca.key`.
pub(crate) fn after_revocation(
    table: &Table,
    owner: Option<&Subject>,
    has_authority: bool,
    now: ClusterTime,
) -> Vec<String> {
    let mut notes = match owner {
        None => vec![
            "tokens of the same owner, and its certificates for other keys, still work: give the \
             certificate's file in place of its id to see which"
                .to_owned(),
        ],
        Some(store @ Subject { kind: Kind::Store(_), .. }) => {
            vec![format!("a certificate of {store} for another key still works, if there is one")]
        }
        Some(owner) => of_name(table, &owner.name, "a certificate for another key", now),
    };
    let signs = "that folder has ca.key, so its holder can still make any identity: replace the \
                 authority";
    notes.extend(has_authority.then(|| signs.to_owned()));
    notes
}

/// Describes the rights that a user still has, and the roles that give them.
pub(super) fn of_user(table: &Table, name: &str) -> Option<String> {
    let (roles, rights) = (table.users.get(name)?, table.rights_of(name)?);
    let keys = |(verb, access)| {
        let list = rights.prefixes().map(|keys| keys.list(access)).filter(|it| !it.is_empty())?;
        let list: Vec<_> = list.iter().map(|it| format!("\"{}\"", Escaped(it))).collect();
        Some(format!("{verb} {}", list.join(" ")))
    };
    let mut may: Vec<_> =
        [("read", Access::Read), ("write", Access::Write)].into_iter().filter_map(keys).collect();
    if rights.has_all_keys() {
        may.push("do everything".to_owned());
    } else if rights.is_monitor() {
        may.push("read the cluster's state".to_owned());
    }
    if rights.is_backup_user() {
        may.push("back up all keys".to_owned());
    }
    let roles = roles.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
    Some(match may.is_empty() {
        true => format!("user {name} still exists, and may do nothing"),
        false => format!("user {name} may still {} (roles: {roles})", may.join(", and ")),
    })
}

/// All ways in which somebody can still be `name`. `certificate` says which certificates count.
fn of_name(table: &Table, name: &str, certificate: &str, now: ClusterTime) -> Vec<String> {
    let mut notes = Vec::from_iter(of_user(table, name));
    notes.extend(
        tokens(table, Some(name), now).map(|ids| {
            format!("user {name} can still log in with {ids}: see `pinion token revoke`")
        }),
    );
    notes.push(format!(
        "{certificate} with the name {name} still works, if there is one: `pinion cert revoke` \
         ends it"
    ));
    notes
}

fn without_user(name: &str) -> String {
    format!(
        "a certificate of `cert admin {name}` or `cert monitor {name}` needs no user, and still \
         works if there is one: `pinion cert revoke` ends it"
    )
}

/// The valid tokens of a user, or the unspent ones for new stores.
fn tokens(table: &Table, user: Option<&str>, now: ClusterTime) -> Option<String> {
    let works =
        |it: &Token| it.user.as_deref() == user && it.spent.is_none() && !it.is_expired(now);
    let all = table.tokens.iter().filter(|(_, token)| works(token));
    let ids: Vec<_> = all.map(|(hash, _)| format!("token {:016x}", hash.id())).collect();
    (!ids.is_empty()).then(|| ids.join(", "))
}
