//! Who may list and close connections, and whom the list names.

use super::{FAMILY, add_token, assert_denied, audited, with_secure};
use crate::support::security::{connect, credentials, of};
use pinion_capnp::Client as Connection;
use pinion_capnp::admin::{CloseClients, ListClients};
use pinion_capnp::identity::Login;
use pinion_client::StoreId;
use pinion_security::Kind;
use pinion_security::audit::Event;

#[test]
fn monitors_list_connections_and_only_administrators_close_them() {
    with_secure(1, async |cluster, admin| {
        let (store, address) = (StoreId(1), cluster.stores[0].address());
        let app = Connection::connect_with(address, &of(Kind::Client, "app")).await.unwrap();
        // With TLS, only a certificate makes a store.
        app.describe_from(StoreId(2), "posing", false).unwrap();
        app.get(FAMILY, b"m/1").await.unwrap();
        let with_token = Connection::connect_with(address, &credentials(None)).await.unwrap();
        with_token.ask_bootstrap(&Login(add_token(admin, "app", None).await)).await.unwrap();

        let mut request = ListClients::default();
        request.user = "app".to_owned();
        let monitor = connect(cluster, of(Kind::Monitor, "monitor")).await.unwrap();
        assert_eq!(monitor.store_clients(store, &request, false).await.unwrap().matches, 2);
        assert_denied(monitor.store_clients(store, &request, true).await, "close_clients");
        assert_denied(app.ask(&request).await, "Admin.clients");

        audited(Event::Admin);
        assert_eq!(admin.store_clients(store, &request, true).await.unwrap().matches, 2);
        assert_eq!(audited(Event::Admin), [r#"administrator admin: CloseClients user "app""#]);
        assert!(app.get(FAMILY, b"m/1").await.is_err());

        let own = Connection::connect_with(address, &of(Kind::Admin, "ada")).await.unwrap();
        request.user = "ada".to_owned();
        assert_eq!(own.ask(&CloseClients(request.clone())).await.unwrap().matches, 0);
        assert_eq!(own.ask(&request).await.unwrap().matches, 1);
    });
}
