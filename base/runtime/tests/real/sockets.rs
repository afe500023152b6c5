//! Sockets.

use futures_util::future::join;
use futures_util::{AsyncReadExt, AsyncWriteExt};
use pinion_runtime::executor::Io;
use pinion_runtime::net::{TcpListener, TcpStream};
use pinion_runtime::{sleep, spawn};
use std::time::Duration;

on_both_machines! {
    a_connection_to_a_closed_port_is_refused,
    a_full_socket_loses_nothing,
    the_last_bytes_and_the_end_may_arrive_together,
    a_reset_connection_is_an_error,
    each_task_that_accepts_gets_a_connection,
}

fn listener() -> TcpListener {
    TcpListener::bind("127.0.0.1:0".parse().unwrap()).unwrap()
}

pub(crate) async fn connection() -> (TcpStream, TcpStream) {
    let listener = listener();
    let (near, far) = join(TcpStream::connect(listener.local_addr()), listener.accept()).await;
    (near.unwrap(), far.unwrap())
}

async fn read_all(mut stream: TcpStream) -> Vec<u8> {
    let mut all = Vec::new();
    stream.read_to_end(&mut all).await.unwrap();
    all
}

fn a_full_socket_loses_nothing(io: Io) {
    io.block_on(async {
        let sent: Vec<u8> = (0..251).cycle().take(32 << 20).collect();
        let (mut near, far) = connection().await;
        let reading = spawn(read_all(far));
        near.write_all(&sent).await.unwrap();
        near.close().await.unwrap();
        assert!(reading.await == sent);
    })
    .unwrap();
}

fn the_last_bytes_and_the_end_may_arrive_together(io: Io) {
    io.block_on(async {
        let (mut near, far) = connection().await;
        let reading = spawn(read_all(far));
        for part in [b"first", b" last"] {
            sleep(Duration::from_millis(5)).await;
            near.write_all(part).await.unwrap();
        }
        drop(near);
        assert_eq!(reading.await, b"first last");
    })
    .unwrap();
}

/// A listener that is closed resets the connections that it has not accepted.
fn a_reset_connection_is_an_error(io: Io) {
    io.block_on(async {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut stream = TcpStream::connect(address).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), address);
        let reading = spawn(async move { stream.read(&mut [0]).await });
        sleep(Duration::from_millis(5)).await;
        drop(listener);
        assert_eq!(reading.await.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
    })
    .unwrap();
}

fn each_task_that_accepts_gets_a_connection(io: Io) {
    io.block_on(async {
        let listener = std::rc::Rc::new(listener());
        let accepting = [listener.clone(), listener.clone()]
            .map(|listener| spawn(async move { read_all(listener.accept().await.unwrap()).await }));
        for _ in &accepting {
            sleep(Duration::from_millis(5)).await;
            let mut stream = TcpStream::connect(listener.local_addr()).await.unwrap();
            stream.write_all(b"hello").await.unwrap();
            stream.close().await.unwrap();
        }
        assert_eq!(futures_util::future::join_all(accepting).await, [b"hello"; 2]);
    })
    .unwrap();
}

/// The socket holds its port but does not listen, so no other test can take the port.
fn a_connection_to_a_closed_port_is_refused(io: Io) {
    let closed = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    closed.bind(&std::net::SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    let address = closed.local_addr().unwrap().as_socket().unwrap();
    let connected = io.block_on(async move { TcpStream::connect(address).await.map(drop) });
    assert_eq!(connected.unwrap().unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
}
