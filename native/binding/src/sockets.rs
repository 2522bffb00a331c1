//! Listening sockets with `SO_REUSEPORT`, which Node 20 does not offer. Linux divides the
//! connections of a port among all its sockets that have this option.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::IntoRawFd;

use napi_derive::napi;
use socket2::{Domain, Socket, Type};

/// The kernel lowers this to `net.core.somaxconn`.
const BACKLOG: i32 = 16_384;
const EINVAL: i32 = 22;

/// Opens a listening socket whose port further sockets may share. Returns its file descriptor,
/// which the caller must close, and its port. After a failure, returns only a negative `errno`.
///
/// With `isFirst`, it fails if any socket listens on the port, even one that would share it. The
/// option is then set only after the socket has begun to listen.
#[napi(catch_unwind)]
pub fn listen_on_shared_port(ip_address: String, port: u16, is_first: bool) -> Vec<i32> {
    let listen = || {
        let address: IpAddr = ip_address.parse().map_err(io::Error::other)?;
        let address = SocketAddr::new(address, port);
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.set_reuse_port(!is_first)?;
        if address.is_ipv6() {
            socket.set_only_v6(false)?; // as Node.js does
        }
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        socket.set_reuse_port(true)?;
        let bound = socket.local_addr()?.as_socket().unwrap_or(address);
        io::Result::Ok(vec![socket.into_raw_fd(), bound.port().into()])
    };
    listen().unwrap_or_else(|error| vec![-error.raw_os_error().unwrap_or(EINVAL)])
}
