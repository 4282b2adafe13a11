//! A client connection that sends any bytes, well-formed or not.

use std::{
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
};

use bytes::Bytes;
use ottla_codec::{
    Decodable, HeaderVersion, Message, Request, decode_response, encode_request, header::parse_response,
};

use super::TIMEOUT;

pub struct Client {
    pub stream: TcpStream,
    next: i32,
}

impl Client {
    pub fn connect(address: SocketAddr) -> Self {
        Self::try_connect(address).expect("the node accepts")
    }

    pub fn try_connect(address: SocketAddr) -> io::Result<Self> {
        Self::of(TcpStream::connect(address)?)
    }

    /// Uses an open connection. It does not matter which side made it.
    pub fn of(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(Self { stream, next: 0 })
    }

    /// Sends bytes unchanged.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)
    }

    /// Sends a request without waiting for its response.
    pub fn send<R: Request + Message + HeaderVersion>(
        &mut self,
        version: i16,
        request: &R,
    ) -> io::Result<()> {
        self.next += 1;
        let frame = encode_request(version, self.next, Some("test"), request);
        self.write(&frame.expect("the version can say this"))
    }

    /// Returns the next frame without its length, or `None` if the node has closed the connection.
    ///
    /// # Panics
    /// If neither happens in time.
    pub fn next_frame(&mut self) -> Option<Bytes> {
        let mut len = [0; 4];
        if !self.fill(&mut len) {
            return None;
        }
        let mut frame = vec![0; u32::from_be_bytes(len) as usize];
        self.fill(&mut frame).then(|| frame.into())
    }

    /// Fills `out`. Returns false if the connection closes before that.
    fn fill(&mut self, out: &mut [u8]) -> bool {
        match self.stream.read_exact(out) {
            Ok(()) => true,
            Err(e) if matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                panic!("neither an answer nor a close for {TIMEOUT:?}")
            }
            Err(_) => false,
        }
    }

    /// Returns the response to the oldest pending request, which must be of this type, or `None` if the
    /// connection is closed.
    pub fn try_receive<R: Request>(&mut self, version: i16) -> Option<R::Response>
    where
        R::Response: Decodable,
    {
        let mut frame = self.next_frame()?;
        parse_response(R::KEY, version, &mut frame).expect("a response head");
        Some(decode_response(R::KEY, version, &mut frame).expect("a response body"))
    }

    /// Same as [`try_receive`](Self::try_receive).
    ///
    /// # Panics
    /// If the connection is closed.
    pub fn receive<R: Request>(&mut self, version: i16) -> R::Response {
        self.try_receive::<R>(version).expect("an answer before the close")
    }

    /// Sends a request and returns its response.
    pub fn call<R: Request + Message + HeaderVersion>(&mut self, version: i16, request: &R) -> R::Response {
        self.send(version, request).expect("the node reads");
        self.receive::<R>(version)
    }

    /// Waits until the node has closed the connection. Returns the number of complete responses before that.
    pub fn answers_before_close(&mut self) -> usize {
        std::iter::from_fn(|| self.next_frame()).count()
    }
}
