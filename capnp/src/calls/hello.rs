//! The parameters of `Pinion.link`, by which a store opens a link to another one.

use crate::Refusal;
use crate::convert::{DecodeError, list_length, read_addresses, write_addresses};
use crate::generated::pinion_capnp::pinion::link_hello;
use pinion_types::{CoreId, StoreId};

/// The formats that this release reads. Every hello and every request to join names them.
pub const KNOWN_FORMATS: u64 = 0b111_1111_1111;

/// Who opens a link, and to whom.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkHello {
    /// The sender's cluster.
    pub cluster: u64,
    /// The sender.
    pub from: StoreId,
    /// The core of the sender that speaks on this link.
    pub from_core: CoreId,
    /// Whom the sender means to reach.
    pub to: StoreId,
    /// Where each core of the sender listens, in the order of the cores.
    pub addresses: Vec<String>,
    /// The formats that the sender reads: [`KNOWN_FORMATS`] in this release.
    pub known_formats: u64,
}

impl LinkHello {
    /// Whether the hello is meant for store `store` of cluster `cluster`, and comes from another
    /// store.
    pub fn check(&self, cluster: u64, store: StoreId) -> Result<(), Refusal> {
        if self.cluster != cluster {
            return Err(Refusal::ClusterNotMatch { requested: self.cluster, actual: cluster });
        }
        if self.to != store {
            return Err(Refusal::StoreNotMatch { requested: self.to, actual: store });
        }
        if self.from == store || self.from == StoreId(0) {
            return Err(Refusal::invalid(format!(
                "store {store} takes no link from store {}: a link is between two stores",
                self.from
            )));
        }
        Ok(())
    }
}

/// Writes the parameters of `Pinion.link`.
pub fn write_hello(mut builder: link_hello::Builder<'_>, hello: &LinkHello) {
    builder.set_cluster_id(hello.cluster);
    builder.set_from_store_id(hello.from.0);
    builder.set_from_core(hello.from_core.0);
    builder.set_to_store_id(hello.to.0);
    builder.set_known_formats(hello.known_formats);
    write_addresses(builder.init_addresses(list_length(hello.addresses.len())), &hello.addresses);
}

/// Reads the parameters of `Pinion.link`.
pub fn read_hello(reader: link_hello::Reader<'_>) -> Result<LinkHello, DecodeError> {
    Ok(LinkHello {
        cluster: reader.get_cluster_id(),
        from: StoreId(reader.get_from_store_id()),
        from_core: CoreId(reader.get_from_core()),
        to: StoreId(reader.get_to_store_id()),
        addresses: read_addresses(reader.get_addresses()?)?,
        known_formats: reader.get_known_formats(),
    })
}
