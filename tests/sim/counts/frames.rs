//! The memory that received entries keep.

use pinion_capnp::RequestLimits;
use pinion_capnp::interface::Call as _;
use pinion_capnp_server::link::{Frame, RegionMessage};
use pinion_raft::{Entry, Message, MessageKind};
use pinion_sim::bytes_freed_by;
use pinion_types::{Peer, PeerId};

/// An entry that shared its buffer with anything else would free nothing.
#[test]
fn each_entry_of_a_frame_frees_its_own_bytes() {
    const OVERHEAD_BYTES_MAX: usize = 128;
    let entry = |len| Entry { data: vec![7; len].into(), ..Entry::default() };
    let entries = (1..1000).step_by(3).map(entry).collect();
    let [from, to] = [1, 2].map(|id| Peer { id: PeerId(id), ..Peer::default() });
    let message = Message {
        kind: MessageKind::Append,
        from: from.id,
        to: to.id,
        entries,
        ..Message::default()
    };
    let messages = vec![RegionMessage { from, to, message, ..RegionMessage::default() }; 2];
    let frame = Frame { messages, ..Frame::default() };
    let mut builder = capnp::message::Builder::new_default();
    frame.write(builder.init_root());
    let params = builder.get_root_as_reader().unwrap();
    let mut read = Frame::read(params, &RequestLimits::default()).unwrap();
    assert_eq!(read, frame);
    for entry in read.messages.iter_mut().flat_map(|it| &mut it.message.entries) {
        let len = entry.data.len();
        let freed = bytes_freed_by(std::mem::take(&mut entry.data));
        assert!((len..len + OVERHEAD_BYTES_MAX).contains(&freed), "{freed} bytes of {len}");
    }
}
