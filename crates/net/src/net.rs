//! TCP, provided either by the operating system or by a simulated network.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener as SystemListener, TcpStream as SystemStream};

use crate::shared_listener::{SharedListener, SharedStream};

/// The maximum number of unsent bytes that [`TcpStream::limit_unsent_bytes`] allows.
#[cfg(target_os = "linux")]
const MAX_UNSENT_BYTES: u32 = 128 << 10;

type IoFuture<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

/// A network that stands in for the system's.
pub trait SimulatedNetwork: Send + Sync {
    /// Listens at an address.
    fn bind(&self, address: SocketAddr) -> IoFuture<'_, Box<dyn SimulatedListener>>;
    /// Connects to `HOST:PORT`.
    fn connect(&self, address: String) -> IoFuture<'_, Box<dyn SimulatedStream>>;
}

/// A simulated listener.
pub trait SimulatedListener: Send + Sync {
    /// The next connection.
    fn accept(&self) -> IoFuture<'_, (Box<dyn SimulatedStream>, SocketAddr)>;
}

/// A simulated connection.
pub trait SimulatedStream: AsyncRead + AsyncWrite + Send + Sync + Unpin {
    /// Reads the available data without consuming it.
    fn poll_peek(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>)
    -> Poll<io::Result<usize>>;
    /// The other side's address.
    fn peer_addr(&self) -> io::Result<SocketAddr>;
}

static SIMULATED: OnceLock<Box<dyn SimulatedNetwork>> = OnceLock::new();

/// Uses this network from now on, in the whole process. Only the first call has an effect.
pub fn install_simulated_network(network: impl SimulatedNetwork + 'static) {
    drop(SIMULATED.set(Box::new(network)));
}

/// Accepts connections.
pub enum TcpListener {
    /// An operating system listener.
    System(Arc<SharedListener>),
    /// A listener on a simulated network.
    Simulated(Box<dyn SimulatedListener>),
}

impl TcpListener {
    /// Listens at an address.
    ///
    /// # Errors
    /// If the address can't be used.
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        match SIMULATED.get() {
            Some(network) => network.bind(address).await.map(Self::Simulated),
            None => SystemListener::bind(address)
                .await
                .map(SharedListener::new)
                .map(Self::System),
        }
    }

    /// The listening address, including the port that the system chose if port 0 was requested.
    pub fn local_addr_or(&self, asked: SocketAddr) -> SocketAddr {
        match self {
            Self::System(listener) => listener.local_addr().unwrap_or(asked),
            Self::Simulated(_) => asked,
        }
    }

    /// The next connection.
    ///
    /// # Errors
    /// If the system lacks the resources for the connection.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match self {
            Self::System(tcp) => {
                let (tcp, from) = tcp.accept().await?;
                Ok((TcpStream::System(tcp), from))
            }
            Self::Simulated(tcp) => {
                let (tcp, from) = tcp.accept().await?;
                Ok((TcpStream::Simulated(tcp), from))
            }
        }
    }

    /// The next connection that is already waiting.
    ///
    /// # Errors
    /// `WouldBlock` if there is none; otherwise as [`Self::accept`].
    pub fn try_accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        if let Self::System(tcp) = self {
            let (tcp, from) = tcp.try_accept()?;
            return Ok((TcpStream::System(tcp), from));
        }
        match pin!(self.accept()).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(accepted) => accepted,
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }
}

/// A connection.
pub enum TcpStream {
    /// An operating system connection.
    System(SharedStream),
    /// A connection on a simulated network.
    Simulated(Box<dyn SimulatedStream>),
}

impl TcpStream {
    /// Connects to `HOST:PORT`.
    ///
    /// # Errors
    /// If the connection can't be established.
    pub async fn connect(address: &str) -> io::Result<Self> {
        match SIMULATED.get() {
            Some(network) => {
                let connected = network.connect(address.to_owned()).await;
                connected.map(Self::Simulated)
            }
            None => SystemStream::connect(address).await.map(Self::from),
        }
    }

    /// Sends small messages immediately (`TCP_NODELAY`).
    ///
    /// # Errors
    /// If the system call fails.
    pub fn set_nodelay(&self) -> io::Result<()> {
        match self {
            Self::System(tcp) => tcp.lock().set_nodelay(true),
            Self::Simulated(_) => Ok(()),
        }
    }

    /// Limits the unsent bytes in the kernel's buffer. The next write, such as a ping, is then sent soon, and the
    /// writer can observe how fast bytes are sent. Bytes that are already in transit are not limited.
    pub fn limit_unsent_bytes(&self) {
        #[cfg(target_os = "linux")]
        if let Self::System(tcp) = self
            && let Err(error) =
                socket2::SockRef::from(&*tcp.lock()).set_tcp_notsent_lowat(MAX_UNSENT_BYTES)
        {
            tracing::debug!(%error, "cannot limit the socket buffer size");
        }
    }

    /// The other side's address.
    ///
    /// # Errors
    /// If the connection is closed.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::System(tcp) => tcp.lock().peer_addr(),
            Self::Simulated(tcp) => tcp.peer_addr(),
        }
    }

    /// Waits for the first byte without consuming it. Returns false if the peer has closed the connection.
    ///
    /// # Errors
    /// If the connection is broken.
    pub async fn wait_for_first_byte(&mut self) -> io::Result<bool> {
        let mut byte = [0];
        let mut byte = ReadBuf::new(&mut byte);
        let peeked = std::future::poll_fn(|cx| match self {
            Self::System(tcp) => tcp.lock().poll_peek(cx, &mut byte),
            Self::Simulated(tcp) => tcp.poll_peek(cx, &mut byte),
        });
        Ok(peeked.await? > 0)
    }
}

impl From<SystemStream> for TcpStream {
    fn from(tcp: SystemStream) -> Self {
        Self::System(Arc::new(tcp.into()))
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::System(tcp) => Pin::new(&mut *tcp.lock()).poll_read(cx, buf),
            Self::Simulated(tcp) => Pin::new(tcp).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::System(tcp) => Pin::new(&mut *tcp.lock()).poll_write(cx, buf),
            Self::Simulated(tcp) => Pin::new(tcp).poll_write(cx, buf),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::System(tcp) => Pin::new(&mut *tcp.lock()).poll_flush(cx),
            Self::Simulated(tcp) => Pin::new(tcp).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::System(tcp) => Pin::new(&mut *tcp.lock()).poll_shutdown(cx),
            Self::Simulated(tcp) => Pin::new(tcp).poll_shutdown(cx),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::System(tcp) => Pin::new(&mut *tcp.lock()).poll_write_vectored(cx, bufs),
            Self::Simulated(tcp) => Pin::new(tcp).poll_write_vectored(cx, bufs),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::System(tcp) => tcp.lock().is_write_vectored(),
            Self::Simulated(tcp) => tcp.is_write_vectored(),
        }
    }
}
