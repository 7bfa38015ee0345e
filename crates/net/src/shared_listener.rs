//! Gives another thread control of a listener and its connections, for when the thread that serves them is blocked.

use std::io;
use std::net::{Shutdown, SocketAddr};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};

/// A connection that another thread can close. It is locked only for calls that do not block.
pub type SharedStream = Arc<Mutex<TcpStream>>;

/// An operating system listener, and the connections that it has accepted.
pub struct SharedListener {
    tcp: TcpListener,
    accepted: Mutex<Vec<Weak<Mutex<TcpStream>>>>,
}

impl SharedListener {
    pub(crate) fn new(tcp: TcpListener) -> Arc<Self> {
        let accepted = Mutex::default();
        Arc::new(Self { tcp, accepted })
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.tcp.local_addr()
    }

    pub(crate) async fn accept(&self) -> io::Result<(SharedStream, SocketAddr)> {
        let (tcp, from) = self.tcp.accept().await?;
        Ok((self.register(tcp), from))
    }

    /// Asks the kernel directly, because the runtime may not have noticed the waiting connections yet.
    pub(crate) fn try_accept(&self) -> io::Result<(SharedStream, SocketAddr)> {
        let (socket, from) = SockRef::from(&self.tcp).accept()?;
        let from = from.as_socket().ok_or(io::ErrorKind::ConnectionAborted)?;
        socket.set_nonblocking(true)?;
        Ok((self.register(TcpStream::from_std(socket.into())?), from))
    }

    fn register(&self, tcp: TcpStream) -> SharedStream {
        let tcp = Arc::new(Mutex::new(tcp));
        let mut accepted = self.accepted.lock();
        if accepted.len() == accepted.capacity() {
            accepted.retain(|tcp| tcp.strong_count() > 0);
            // Keeps the cost per connection constant.
            let open = accepted.len();
            accepted.reserve(open);
        }
        accepted.push(Arc::downgrade(&tcp));
        tcp
    }

    /// A listener on the same socket, for the current runtime.
    ///
    /// # Errors
    /// If the process has run out of file descriptors.
    pub fn duplicate(&self) -> io::Result<Arc<Self>> {
        let socket = SockRef::from(&self.tcp).try_clone()?;
        TcpListener::from_std(socket.into()).map(Self::new)
    }

    /// Closes the connections that this listener has accepted so far.
    pub fn close_connections(&self) {
        let accepted = std::mem::take(&mut *self.accepted.lock());
        for tcp in accepted.iter().filter_map(Weak::upgrade) {
            // This fails only if the connection is closed already.
            _ = SockRef::from(&*tcp.lock()).shutdown(Shutdown::Both);
        }
    }

    /// Closes all connections and, on Linux, refuses new ones.
    pub fn close(&self) {
        // Other systems cannot shut a listener down.
        _ = SockRef::from(&self.tcp).shutdown(Shutdown::Both);
        self.close_connections();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn try_accept_finds_connections_that_the_runtime_has_not_noticed() {
        let listener = SharedListener::new(TcpListener::bind("127.0.0.1:0").await.unwrap());
        let client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        // The kernel may finish the handshake later. A blocking sleep keeps the runtime from polling the socket.
        let accepted = (0..10_000).find_map(|_| {
            std::thread::sleep(std::time::Duration::from_millis(1));
            listener.try_accept().ok()
        });
        assert_eq!(accepted.unwrap().1, client.local_addr().unwrap());
        let error = listener.try_accept().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
    }
}
