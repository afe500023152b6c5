# Where a client begins: the bootstrap interface of every connection to a Pinion store.
#
# This schema is public API. It evolves by appending alone.

@0xb572e5971891ae4c;

using Raw = import "raw.capnp".Raw;
using Admin = import "admin.capnp".Admin;
using Common = import "common.capnp";
using Txn = import "txn.capnp".Txn;
using TxnKv = import "txn.capnp".TxnKv;
using Watch = import "watch.capnp".Watch;

interface Pinion {
  # Hands out capabilities, each only to whom it is due. Calls on what is asked for may be sent at
  # once, without waiting for the answer.
  #
  # A call that its caller has no right to fails with an exception whose text begins with
  # "permission denied: ". Nothing of it was done. docs/security.md lists the rights.

  raw @0 () -> (raw :Raw);
  # Raw keys.

  admin @1 () -> (admin :Admin);
  # Administration.

  link @2 LinkHello -> LinkAnswer;
  # For stores of the same cluster: what stores say to each other.

  txnKv @3 () -> (txnKv :TxnKv);
  # Transactions, for clients that know where regions are.

  limits @4 () -> (messageBytesMax :UInt64, boundsAnswers :Bool);
  # A larger message ends the connection. `boundsAnswers` is always true.

  txn @5 () -> (txn :Txn);
  # Transactions that the store runs.

  watch @6 () -> (watch :Watch);
  # Changes of raw and of transactional keys.

  login @7 (token :Text) -> Identity;
  # Gives a TLS connection without a certificate the rights of a token's user. It must come within
  # 10 s. Later calls may be sent at once. A wrong token is refused after a second or more, and a
  # connection has three tries.

  identity @8 () -> Identity;
  # Who the caller is, and what it may do.

  enroll @9 (token :Text, publicKey :Data, hosts :List(Text)) -> Enrolled;
  # Spends a join token, and signs a store's certificate for a SubjectPublicKeyInfo. Only a store
  # with the authority's key can. The same token and key may be sent again.

  boundAnswers @10 (bytesMax :UInt32) -> ();
  # Limits the answers to the later reads of this connection; 0 is no limit. It holds for `Raw`, for
  # `get`, `scan` and `scanLocks` of `TxnKv`, and for `Watch.read`, if the call names its region. A
  # call with a larger answer changes nothing, and fails with `tooLarge`: `limit` is `bytesMax`, and
  # `got` estimates the answer's bytes. `Raw.each` may skip parts instead. Earlier gets that have no
  # answer yet may get the limit too. A store that forwards calls uses this to take memory for a
  # large answer before it asks for that.

  describe @11 (name :Text, lowPriority :Bool, storeId :UInt64) -> ();
  # Names this connection in `pinion cluster clients` and in the log, and says whether its calls
  # should wait for those of others. It replaces an earlier description, and later calls may be sent
  # at once. The store escapes what is not printable, and keeps 64 bytes of the name. Only stores
  # set `storeId`; it gives no right, and counts only without TLS.

  struct Identity {
    name @0 :Text;
    # For people.

    union {
      anonymous @1 :Void;
      unchecked @2 :Void;
      # The connection has no TLS, and the store takes such ones. It may do anything.
      admin @3 :Void;
      storeId @4 :UInt64;
      removedStore @5 :Void;
      user :group {
        isMonitor @6 :Bool;
        read @7 :List(Data);
        write @8 :List(Data);
        # Prefixes of raw and of transactional keys. Use `Txn` and `Watch.next`: `TxnKv` and the
        # other calls of `Watch` need the right to all keys.

        makesBackups @12 :Bool;
        # Whether it has the role "system:backup".
      }
    }

    callsPerSecond @9 :UInt64;
    bytesPerSecond @10 :UInt64;
    # What each store allows the user; 0 for no limit.

    lowPriority @11 :Bool;
    # Whether the user's limit gives it a low priority.
  }

  struct Enrolled {
    certificate @0 :Text;
    authorities @1 :Text;
    # Both in PEM form.
  }

  struct LinkHello @0x91bde149335eae8f {
    # Who opens a link, and to whom.

    clusterId @0 :UInt64;
    # The sender's cluster. Another one than the receiver's is `clusterNotMatch`.

    fromStoreId @1 :UInt64;
    # The sender. Neither 0 nor the receiver itself.

    fromCore @2 :UInt16;
    # The core of the sender that speaks on this link.

    toStoreId @3 :UInt64;
    # Whom the sender means to reach. Another store is `storeNotMatch`.

    addresses @4 :List(Text);
    # Where each core of the sender listens, in the order of the cores.

    knownFormats @5 :UInt64;
    # The formats that the sender reads, as in `FormatSet`. It must know those of the cluster, and
    # those of the last release.
  }

  struct LinkAnswer @0xe5ef754489104091 {
    union {
      link @0 :Capability;
      # A `Link` of link.capnp. Clients do not need that file, so this one does not import it.

      error @1 :Common.Error;
    }

    formats @2 :UInt64;
    # The formats that the receiver has recorded, as in `FormatSet`.
  }
}
