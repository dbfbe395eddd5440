//! Free ports for the nodes that tests start.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU32, Ordering};

use socket2::{Domain, Socket, Type};

/// Returns a free address, each in its turn. It is below the ports of the scripts, and those that the system assigns.
pub fn port() -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    loop {
        let number = std::process::id().wrapping_mul(101).wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed));
        let addr = format!("127.0.0.1:{}", 10_000 + number % 9_000);
        if probe(&addr).is_some() {
            return addr;
        }
    }
}

/// Binds the address if no process listens there.
///
/// The socket must not listen. A process that another test is starting holds a copy of it until its `exec`. That copy
/// would accept the connections that are meant for the node, and keep the node from binding the address.
fn probe(addr: &str) -> Option<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_reuse_address(true).unwrap();
    socket.bind(&addr.parse::<SocketAddr>().unwrap().into()).ok()?;
    Some(socket)
}

#[test]
fn a_probe_that_is_still_open_accepts_no_connection_and_lets_a_node_listen() {
    let addr = port();
    let _inherited = probe(&addr).unwrap();
    assert_eq!(TcpStream::connect(&addr).unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
    let _node = TcpListener::bind(&addr).unwrap();
    assert!(probe(&addr).is_none(), "an address with a listener is not free");
}
