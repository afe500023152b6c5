//! The calls that make and change a cluster, over real sockets, with a store in memory behind them.

use crate::memory::Memory;
use pinion_capnp::{
    Client, ClientError, JoinRequest, Limits, PeerChange, PeerChangeKind, Refusal, RegionInfo,
    StoreRecord, admin,
};
use pinion_capnp_server::{
    AdminService, NoLinks, NoTxns, NoWatches, Origin, Pool, Services, serve,
};
use pinion_runtime::executor::block_on;
use pinion_runtime::net::TcpListener;
use pinion_runtime::spawn;
use pinion_types::{PeerId, PeerRole, RegionId, StoreId};
use std::rc::Rc;

async fn client(admin: impl AdminService) -> Client {
    let listener = TcpListener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = listener.local_addr();
    let services = Rc::new(Services {
        raw: Memory::new(),
        admin,
        link: NoLinks,
        txn: NoTxns,
        watch: NoWatches,
    });
    spawn(async move {
        let stream = listener.accept().await.unwrap();
        let pool = Pool::new(usize::MAX);
        let served = serve(stream, Origin::default(), services, Rc::new(Limits::default()), &pool);
        drop(served.await);
    });
    Client::connect(address).await.unwrap()
}

fn invalid<T: std::fmt::Debug>(answer: Result<T, ClientError>) -> String {
    match answer {
        Err(ClientError::Refused(Refusal::InvalidArgument(text))) => text,
        other => panic!("not refused: {other:?}"),
    }
}

#[test]
fn a_store_joins_once_for_each_token_and_announces_where_it_is() {
    block_on(async {
        let client = client(Memory::new()).await;
        let request = JoinRequest::new(u64::MAX, vec!["10.0.0.2:1".into(), "10.0.0.2:2".into()]);
        let joined = client.ask(&request).await.unwrap();
        assert_eq!((joined.cluster, joined.store), (7, StoreId(2)));
        assert_eq!(client.ask(&request).await.unwrap(), joined);
        assert_eq!(
            client.ask(&JoinRequest { token: 5, ..request.clone() }).await.unwrap().store,
            StoreId(3)
        );
        client
            .ask(&admin::Announce {
                store: StoreId(2),
                addresses: vec!["10.0.0.9:1".into()],
                leaves: false,
            })
            .await
            .unwrap();
        let stores = client.ask(&admin::Stores).await.unwrap();
        assert_eq!(stores.len(), 3);
        let moved = StoreRecord {
            id: StoreId(2),
            addresses: vec!["10.0.0.9:1".into()],
            version: 2,
            ..StoreRecord::default()
        };
        assert_eq!((&stores[1], &stores[2].addresses), (&moved, &request.addresses));
        assert_eq!(
            invalid(
                client
                    .ask(&admin::Announce {
                        store: StoreId(9),
                        addresses: vec!["10.0.0.9:1".into()],
                        leaves: false,
                    })
                    .await
            ),
            "no such store"
        );
        invalid(client.ask(&JoinRequest { token: 0, ..request.clone() }).await);
        invalid(client.ask(&JoinRequest { addresses: Vec::new(), ..request }).await);
        let silent = admin::Announce { store: StoreId(2), ..admin::Announce::default() };
        invalid(client.ask(&silent).await);
        // A store leaves only if that is said.
        client.ask(&admin::Announce { leaves: true, ..silent }).await.unwrap();
        let stores = client.ask(&admin::Stores).await.unwrap();
        assert_eq!((&stores[1].addresses[..], stores[1].version), (&[][..], 3));
    })
    .unwrap();
}

#[test]
fn a_regions_peers_change_and_its_leader_moves() {
    block_on(async {
        let client = client(Memory::new()).await;
        let change = |store, kind| PeerChange { store: StoreId(store), kind };
        let changes = [change(2, PeerChangeKind::AddVoter), change(3, PeerChangeKind::AddLearner)];
        let info = client
            .ask(&admin::ChangePeers { region: RegionId(1), changes: changes.to_vec() })
            .await
            .unwrap();
        let roles: Vec<_> =
            info.region.peers.iter().map(|peer| (peer.store.0, peer.role)).collect();
        assert_eq!(roles, [(1, PeerRole::Voter), (2, PeerRole::Voter), (3, PeerRole::Learner)]);
        assert_eq!(info.peers_pending, [PeerId(20), PeerId(30)]);
        assert!(info.is_leader);
        client.ask(&admin::TransferLeader { region: RegionId(1), to: StoreId(2) }).await.unwrap();
        let refused =
            client.ask(&admin::TransferLeader { region: RegionId(1), to: StoreId(4) }).await;
        assert_eq!(refused, Err(Refusal::RegionNotFound(RegionId(1)).into()));
        let info = client
            .ask(&admin::ChangePeers {
                region: RegionId(1),
                changes: vec![change(2, PeerChangeKind::Remove)],
            })
            .await
            .unwrap();
        assert_eq!(info.region.peers.len(), 2);
        let found = client.ask(&admin::FindRegion { stored_key: b"rkey".to_vec() }).await.unwrap();
        assert_eq!(found, RegionInfo { peers_pending: Vec::new(), is_leader: false, ..info });
        invalid(client.ask(&admin::FindRegion { stored_key: b"x".to_vec() }).await);
        invalid(client.ask(&admin::ChangePeers { region: RegionId(1), changes: Vec::new() }).await);
        invalid(
            client
                .ask(&admin::ChangePeers {
                    region: RegionId(1),
                    changes: vec![changes[0], changes[0]],
                })
                .await,
        );
    })
    .unwrap();
}

/// A service that implements no call.
struct Nothing;

impl AdminService for Nothing {}

#[test]
fn a_call_that_a_service_does_not_implement_is_refused() {
    block_on(async {
        let client = client(Nothing).await;
        let refused = |call: &str| format!("this store does not serve the call {call}");
        assert_eq!(invalid(client.ask(&admin::Stores).await), refused("stores"));
        let call = JoinRequest::new(1, vec!["10.0.0.2:1".into()]);
        assert_eq!(invalid(client.ask(&call).await), refused("join"));
        let call = admin::TransferLeader { region: RegionId(1), to: StoreId(1) };
        assert_eq!(invalid(client.ask(&call).await), refused("transfer_leader"));
        // The answer to this one has no field for a refusal.
        let error = client.ask(&admin::Info).await.unwrap_err();
        assert_eq!(error, ClientError::Exception(refused("info")));
    })
    .unwrap();
}
