//! HTTP/1.1 as a load generator speaks it: requests that were formatted before, and answers that are read and not understood.
//!
//! Always: an answer is whole, with its status and its body's exact bytes, or it is an error; no answer is longer than a limit.
//! Knows nothing of what is asked. Over plain TCP or TLS (RFC 9112; TLS by rustls), blocking or not, as the socket is.

use std::borrow::Cow;
use std::io::{self, BufRead, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use rustix::fd::{AsFd, BorrowedFd};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::Value;

/// How large one answer may be.
pub(crate) const ANSWER_BYTES_MAX: usize = 900_000_000;
/// How long one answer may take, outside of measurements.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const READ_BYTES: usize = 64 * 1024;

/// How clients reach a server: in the clear, or by TLS with these authorities.
#[derive(Clone, Default)]
pub(crate) struct Access(Option<(Arc<ClientConfig>, PathBuf)>);

impl Access {
    /// TLS 1.3 or 1.2, with the certificates of `authority` (PEM) and no others.
    pub(crate) fn tls(authority: &Path) -> Result<Access> {
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_file_iter(authority).with_context(|| format!("read {}", authority.display()))? {
            roots.add(certificate.context("a certificate in PEM")?).context("an authority's certificate")?;
        }
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let versions = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = versions.context("TLS versions that the provider has")?.with_root_certificates(roots).with_no_client_auth();
        Ok(Access(Some((Arc::new(config), authority.to_owned()))))
    }

    /// The file of the authorities, when TLS is spoken.
    pub(crate) fn authority(&self) -> Option<&Path> {
        self.0.as_ref().map(|(_, authority)| authority.as_path())
    }

    /// Whether TLS is spoken.
    pub(crate) fn is_tls(&self) -> bool {
        self.0.is_some()
    }

    /// `http` or `https`.
    pub(crate) fn scheme(&self) -> &'static str {
        if self.0.is_some() { "https" } else { "http" }
    }
}

/// A connection; it blocks, until told otherwise.
pub(crate) enum Stream {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Stream {
    /// Connects, and shakes hands when TLS is spoken. What takes longer than a minute is an error.
    pub(crate) fn open(address: SocketAddr, access: &Access) -> Result<Stream> {
        let mut socket = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).context("connect")?;
        socket.set_nodelay(true).context("set TCP_NODELAY")?;
        socket.set_read_timeout(Some(ANSWER_TIMEOUT)).and(socket.set_write_timeout(Some(ANSWER_TIMEOUT))).context("set deadlines")?;
        let Some((config, _)) = &access.0 else { return Ok(Stream::Plain(socket)) };
        let mut session =
            ClientConnection::new(Arc::clone(config), ServerName::IpAddress(address.ip().into())).context("begin a TLS session")?;
        while session.is_handshaking() {
            session.complete_io(&mut socket).context("shake hands")?;
        }
        Ok(Stream::Tls(Box::new(StreamOwned::new(session, socket))))
    }

    /// From now on, no read and no write waits longer.
    fn set_patience(&self, patience: Duration) -> Result<()> {
        let socket = self.socket();
        socket.set_read_timeout(Some(patience)).and(socket.set_write_timeout(Some(patience))).context("set deadlines")
    }

    /// From now on, reads and writes that would wait are [`io::ErrorKind::WouldBlock`].
    pub(crate) fn set_nonblocking(&self) -> Result<()> {
        self.socket().set_nonblocking(true).context("make a socket nonblocking")
    }

    fn socket(&self) -> &TcpStream {
        match self {
            Stream::Plain(socket) => socket,
            Stream::Tls(session) => &session.sock,
        }
    }
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket().as_fd()
    }
}

impl Read for Stream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.read(into),
            Stream::Tls(session) => session.read(into),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.write(bytes),
            Stream::Tls(session) => session.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Stream::Plain(socket) => socket.flush(),
            Stream::Tls(session) => session.flush(),
        }
    }
}

/// One answer, whole.
pub(crate) struct Answer<'a> {
    pub(crate) status: u16,
    pub(crate) body: Cow<'a, [u8]>,
    /// How many of the bytes it took.
    pub(crate) length: usize,
    /// Whether the server closes the connection behind it.
    pub(crate) closes: bool,
}

impl Answer<'_> {
    pub(crate) fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// What the server said of a failure: its status, and the beginning of its body, which holds errors only.
    pub(crate) fn failure(&self) -> String {
        const SHOWN_BYTES: usize = 300;
        format!("{} {}", self.status, String::from_utf8_lossy(&self.body[..self.body.len().min(SHOWN_BYTES)]).trim_end())
    }
}

/// The answer at the beginning of `bytes`; nothing, while it is not whole.
pub(crate) fn answer(bytes: &[u8]) -> Result<Option<Answer<'_>>> {
    if bytes.len() > ANSWER_BYTES_MAX {
        bail!("the answer is longer than {ANSWER_BYTES_MAX} bytes");
    }
    let Some(head_end) = memchr::memmem::find(bytes, b"\r\n\r\n") else { return Ok(None) };
    let (head, body_start) = (&bytes[..head_end], head_end + 4);
    let status = head.strip_prefix(b"HTTP/1.1 ").and_then(|rest| decimal(rest.get(..3)?)).context("the answer is not HTTP/1.1")?;
    let (mut length, mut is_chunked, mut closes) = (None, false, false);
    for end in memchr::memchr_iter(b'\n', head) {
        let line = &head[end + 1..];
        // All others are passed over by their first letter.
        match line.first() {
            Some(b'c' | b'C') => {
                if let Some(value) = field(line, b"content-length:") {
                    length = Some(decimal(value).context("the answer has a length that is no number")?);
                } else if let Some(value) = field(line, b"connection:") {
                    closes = value.eq_ignore_ascii_case(b"close");
                }
            }
            Some(b't' | b'T') => {
                if let Some(value) = field(line, b"transfer-encoding:") {
                    is_chunked = value.eq_ignore_ascii_case(b"chunked");
                }
            }
            _ => {}
        }
    }
    if is_chunked {
        let Some((body, length)) = chunks(bytes, body_start)? else { return Ok(None) };
        return Ok(Some(Answer { status: status as u16, body, length, closes }));
    }
    // 204 and 304 have no body (RFC 9112, section 6.3); nobody asks HEAD here.
    let length = match (length, status) {
        (Some(length), _) => length,
        (None, 204 | 304) => 0,
        (None, _) => bail!("the answer does not say how long it is"),
    };
    let Some(body) = bytes.get(body_start..body_start + length) else { return Ok(None) };
    Ok(Some(Answer { status: status as u16, body: Cow::Borrowed(body), length: body_start + length, closes }))
}

/// A chunked body (RFC 9112, section 7.1), and where it ends; nothing, while its end has not come.
fn chunks(bytes: &[u8], start: usize) -> Result<Option<(Cow<'_, [u8]>, usize)>> {
    let (mut at, mut parts): (usize, Vec<Range<usize>>) = (start, Vec::new());
    loop {
        let Some(line) = memchr::memmem::find(&bytes[at.min(bytes.len())..], b"\r\n") else { return Ok(None) };
        let size = bytes[at..at + line].split(|byte| *byte == b';').next().unwrap_or_default();
        let size = std::str::from_utf8(size).ok().and_then(|size| usize::from_str_radix(size.trim(), 16).ok());
        let size = size.filter(|size| *size <= ANSWER_BYTES_MAX).context("a chunk's size is no number that is allowed")?;
        at += line + 2;
        if size == 0 {
            break;
        }
        parts.push(at..at + size);
        at += size + 2;
        if at > bytes.len() {
            return Ok(None);
        }
    }
    // Trailer fields, and the empty line.
    loop {
        let Some(line) = memchr::memmem::find(&bytes[at..], b"\r\n") else { return Ok(None) };
        at += line + 2;
        if line == 0 {
            break;
        }
    }
    let body = match parts.as_slice() {
        [] => Cow::Borrowed(&[][..]),
        [part] => Cow::Borrowed(&bytes[part.clone()]),
        parts => Cow::Owned(parts.iter().flat_map(|part| &bytes[part.clone()]).copied().collect()),
    };
    Ok(Some((body, at)))
}

/// The value of the header field at the beginning of `line`, when it is the one of this name.
fn field<'a>(line: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let value = line.get(..name.len()).filter(|start| start.eq_ignore_ascii_case(name)).map(|_| &line[name.len()..])?;
    let end = value.iter().position(|byte| *byte == b'\r').unwrap_or(value.len());
    Some(value[..end].trim_ascii())
}

fn decimal(digits: &[u8]) -> Option<usize> {
    const DIGITS_MAX: usize = 9;
    let digits = (1..=DIGITS_MAX).contains(&digits.len()).then_some(digits)?;
    digits.iter().try_fold(0, |sum, digit| digit.is_ascii_digit().then(|| sum * 10 + usize::from(digit - b'0')))
}

/// A request as text.
pub(crate) fn request(method: &str, path: &str, token: Option<&str>, body: &[u8]) -> Vec<u8> {
    let mut bytes = format!("{method} {path} HTTP/1.1\r\nhost: bench\r\n").into_bytes();
    if let Some(token) = token {
        bytes.extend_from_slice(format!("x-vault-token: {token}\r\n").as_bytes());
    }
    bytes.extend_from_slice(format!("content-length: {}\r\n\r\n", body.len()).as_bytes());
    bytes.extend_from_slice(body);
    bytes
}

/// Sends a request, and waits for the answer's status and body. For a socket that blocks.
pub(crate) fn exchange(stream: &mut Stream, request: &[u8]) -> Result<(u16, Vec<u8>)> {
    stream.write_all(request).and_then(|()| stream.flush()).context("send")?;
    let (mut held, mut read) = (Vec::new(), vec![0; READ_BYTES]);
    loop {
        let count = stream.read(&mut read).context("receive")?;
        if count == 0 {
            bail!("the connection was closed before the answer");
        }
        held.extend_from_slice(&read[..count]);
        if let Some(answer) = answer(&held)? {
            return Ok((answer.status, answer.body.into_owned()));
        }
    }
}

/// Sends a request, and copies the answer's chunked body to `out` while it arrives. Any status but 200 is an error. For a socket that blocks.
pub(crate) fn download(stream: &mut Stream, request: &[u8], out: &mut impl Write) -> Result<()> {
    stream.write_all(request).and_then(|()| stream.flush()).context("send")?;
    copy_chunked(&mut io::BufReader::with_capacity(READ_BYTES, stream), out)
}

fn copy_chunked(from: &mut impl BufRead, out: &mut impl Write) -> Result<()> {
    let status = read_line(from)?;
    ensure!(status.starts_with("HTTP/1.1 200"), "the answer is {status:?}");
    let mut is_chunked = false;
    loop {
        let line = read_line(from)?;
        if line.is_empty() {
            break;
        }
        is_chunked |= line.eq_ignore_ascii_case("transfer-encoding: chunked");
    }
    ensure!(is_chunked, "the answer is not chunked");
    loop {
        let size = u64::from_str_radix(&read_line(from)?, 16).context("a chunk's size is no number")?;
        if size == 0 {
            return Ok(());
        }
        io::copy(&mut from.take(size), out).context("copy a chunk")?;
        ensure!(read_line(from)?.is_empty(), "a chunk is longer than it says");
    }
}

/// A line without its end.
fn read_line(from: &mut impl BufRead) -> Result<String> {
    let mut line = String::new();
    from.take(READ_BYTES as u64).read_line(&mut line).context("receive")?;
    line.strip_suffix("\r\n").map(str::to_owned).context("the answer is cut short")
}

/// Asks once, over a connection of its own and on a thread of its own. The answer's body is JSON, or nothing (`Null`).
pub(crate) async fn call(
    (address, access): (SocketAddr, &Access),
    token: Option<&str>,
    method: &str,
    path: &str,
    body: Option<Value>,
) -> Result<(u16, Value)> {
    let request = request(method, path, token, body.map(|body| body.to_string()).unwrap_or_default().as_bytes());
    let (status, body) = ask((address, access), request).await?;
    let body = if body.is_empty() { Value::Null } else { serde_json::from_slice(&body).context("the answer is JSON")? };
    Ok((status, body))
}

/// As [`call`], for a request and an answer that are bytes.
pub(crate) async fn ask((address, access): (SocketAddr, &Access), request: Vec<u8>) -> Result<(u16, Vec<u8>)> {
    ask_within((address, access), request, ANSWER_TIMEOUT).await
}

/// As [`ask`], and gives up after a silence of `patience`.
pub(crate) async fn ask_within((address, access): (SocketAddr, &Access), request: Vec<u8>, patience: Duration) -> Result<(u16, Vec<u8>)> {
    let access = access.clone();
    let asked = tokio::task::spawn_blocking(move || {
        let mut stream = Stream::open(address, &access)?;
        stream.set_patience(patience)?;
        exchange(&mut stream, &request)
    });
    asked.await.context("the asking thread has died")?
}

/// As [`call`], and any status but 2xx is an error that shows the server's own words.
pub(crate) async fn done(to: (SocketAddr, &Access), token: Option<&str>, method: &str, path: &str, body: Option<Value>) -> Result<Value> {
    let (status, answer) = call(to, token, method, path, body).await.with_context(|| format!("{method} {path} at {}", to.0))?;
    if !(200..300).contains(&status) {
        // Only the errors: the rest of an answer may hold what must not be shown.
        let errors = answer.get("errors").or_else(|| answer.get("error")).unwrap_or(&Value::Null);
        bail!("{method} {path} at {}: {status} {errors}", to.0);
    }
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Status, body, and whether it closes; for every shorter beginning of it there must be nothing.
    fn whole(text: &str) -> (u16, Vec<u8>, bool) {
        for end in 0..text.len() {
            assert!(answer(&text.as_bytes()[..end]).unwrap().is_none(), "{end} bytes of {text:?}");
        }
        let with_more = format!("{text}HTTP/1.1 500 next\r\n");
        let answer = answer(with_more.as_bytes()).unwrap().unwrap();
        assert_eq!(answer.length, text.len());
        (answer.status, answer.body.into_owned(), answer.closes)
    }

    #[test]
    fn a_download_is_whole_or_an_error() {
        let answer = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nhel\r\nA\r\nlo there, \r\n0\r\n";
        let mut body = Vec::new();
        copy_chunked(&mut &answer[..], &mut body).unwrap();
        assert_eq!(body, b"hello there, ");
        for end in 0..answer.len() {
            assert!(copy_chunked(&mut &answer[..end], &mut io::sink()).is_err(), "{end} bytes");
        }
        let refusal = b"HTTP/1.1 503 Service Unavailable\r\ntransfer-encoding: chunked\r\n\r\n0\r\n";
        assert!(copy_chunked(&mut &refusal[..], &mut io::sink()).unwrap_err().to_string().contains("503"));
    }

    #[test]
    fn answers_are_found_whole() {
        let plain = whole("HTTP/1.1 200 OK\r\nContent-Type: a\r\nContent-Length: 5\r\nConnection: close\r\n\r\nhello");
        assert_eq!(plain, (200, b"hello".to_vec(), true));
        let chunked = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n3\r\nhel\r\nA;x=y\r\nlo there, \r\n0\r\nGrpc-Status: 0\r\n\r\n";
        assert_eq!(whole(chunked), (200, b"hello there, ".to_vec(), false));
        assert_eq!(whole("HTTP/1.1 204 No Content\r\ncache-control: no-store\r\n\r\n"), (204, Vec::new(), false));
        assert_eq!(whole("HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n").0, 404);
    }

    #[test]
    fn what_is_no_answer_is_an_error() {
        for text in [
            "HTTP/1.0 200 OK\r\n\r\n",
            "HTTP/1.1 200 OK\r\n\r\n",
            "HTTP/1.1 200 OK\r\ncontent-length: -1\r\n\r\n",
            "HTTP/1.1 200 OK\r\ncontent-length: 99999999999999999999\r\n\r\n",
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\nffffffffff\r\n",
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\nx\r\n",
        ] {
            assert!(answer(text.as_bytes()).is_err(), "{text:?}");
        }
    }
}
