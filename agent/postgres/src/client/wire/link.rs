//! The way to a server: a Unix socket, or TCP with TLS, as the words of a connection string say
//! ("Database Connection Control Functions" in libpq's manual).
//!
//! TLS is always `verify-full`: the certificate must be signed by one of `sslrootcert` and name the host. The files are
//! read for each connection, as libpq does.

use super::{ConnectionOptions, WireError};
use nix::sys::socket::{setsockopt, sockopt};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use zeroize::Zeroizing;

/// TLS asks for a few KiB at a time, and each time would be a call of the kernel.
const READ_AHEAD: usize = 256 * 1024;

/// A byte stream to a server.
pub(super) trait Link: AsyncRead + AsyncWrite + Unpin + Send + Sync {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync> Link for T {}

fn required_keyword<'a>(
    words: &'a ConnectionOptions,
    name: &'static str,
) -> Result<&'a str, WireError> {
    let found = words.get(name).map(String::as_str);
    found.ok_or(WireError::Unfit(name))
}

/// The server's address, for messages.
pub(super) fn describe_server(words: &ConnectionOptions) -> String {
    let word = |name: &str| words.get(name).map(String::as_str);
    let host = word("hostaddr").or(word("host")).unwrap_or_default();
    match (host.starts_with('/'), word("port").unwrap_or_default()) {
        (true, port) => format!("the server at {host}/.s.PGSQL.{port}"),
        (false, port) if host.contains(':') => format!("the server at [{host}]:{port}"),
        (false, port) => format!("the server at {host}:{port}"),
    }
}

/// Opens it.
pub(super) async fn open_link(
    words: &ConnectionOptions,
    location: &str,
) -> Result<Box<dyn Link>, WireError> {
    let (host, port) = (
        required_keyword(words, "host")?,
        required_keyword(words, "port")?,
    );
    let unreachable = |source| WireError::Unreachable {
        address: location.to_owned(),
        source,
    };
    if host.starts_with('/') {
        let socket = Path::new(host).join(format!(".s.PGSQL.{port}"));
        let stream = UnixStream::connect(socket).await.map_err(unreachable)?;
        return Ok(Box::new(stream));
    }
    // Nothing that this speaks to is spoken to otherwise.
    if required_keyword(words, "sslmode")? != "verify-full" {
        return Err(WireError::Unfit("sslmode"));
    }
    let name = ServerName::try_from(host.to_owned());
    let name = name.map_err(|_| WireError::Unfit("host"))?;
    let address: IpAddr = numeric_keyword(words, "hostaddr")?;
    let address = SocketAddr::new(address, numeric_keyword(words, "port")?);
    let stream = async {
        let mut stream = TcpStream::connect(address).await?;
        tune_socket(&stream, words)?;
        let mut request = bytes::BytesMut::new();
        postgres_protocol::message::frontend::ssl_request(&mut request);
        stream.write_all(&request).await?;
        if stream.read_u8().await? != b'S' {
            return Err(io::Error::other("it does not speak TLS"));
        }
        let tls = TlsConnector::from(Arc::new(tls_config(words)?));
        let stream = BufReader::with_capacity(READ_AHEAD, stream);
        tls.connect(name, stream).await
    };
    Ok(Box::new(stream.await.map_err(unreachable)?))
}

fn numeric_keyword<T: std::str::FromStr>(
    words: &ConnectionOptions,
    name: &'static str,
) -> Result<T, WireError> {
    let parsed = required_keyword(words, name)?.parse();
    parsed.map_err(|_| WireError::Unfit(name))
}

/// Small messages leave at once, and a server that vanished is noticed.
fn tune_socket(tcp: &TcpStream, words: &ConnectionOptions) -> io::Result<()> {
    let number = |name: &str| words.get(name).and_then(|value| value.parse::<u32>().ok());
    tcp.set_nodelay(true)?;
    setsockopt(tcp, sockopt::KeepAlive, &true)?;
    if let Some(idle_s) = number("keepalives_idle") {
        setsockopt(tcp, sockopt::TcpKeepIdle, &idle_s)?;
    }
    if let Some(interval_s) = number("keepalives_interval") {
        setsockopt(tcp, sockopt::TcpKeepInterval, &interval_s)?;
    }
    if let Some(count) = number("keepalives_count") {
        setsockopt(tcp, sockopt::TcpKeepCount, &count)?;
    }
    if let Some(timeout_ms) = number("tcp_user_timeout") {
        setsockopt(tcp, sockopt::TcpUserTimeout, &timeout_ms)?;
    }
    Ok(())
}

/// The TLS configuration: the trusted CAs, and the client certificate.
fn tls_config(words: &ConnectionOptions) -> io::Result<ClientConfig> {
    let mut roots = RootCertStore::empty();
    for certificate in read_certificates(words, "sslrootcert")? {
        roots.add(certificate).map_err(io::Error::other)?;
    }
    let key = Zeroizing::new(read_file(words, "sslkey")?);
    let key = pem::parse(key.as_slice()).map_err(io::Error::other)?;
    let key = PrivatePkcs8KeyDer::from(key.into_contents());
    let shown = read_certificates(words, "sslcert")?;
    let provider = pgaa_base::trust::crypto_provider();
    let config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(io::Error::other)?
        .with_root_certificates(roots)
        .with_client_auth_cert(shown, key.into());
    config.map_err(io::Error::other)
}

fn read_file(words: &ConnectionOptions, name: &str) -> io::Result<Vec<u8>> {
    let path = words.get(name).map(Path::new).unwrap_or(Path::new(""));
    let text = std::fs::read(path);
    text.map_err(|error| io::Error::other(format!("{name} {}: {error}", path.display())))
}

fn read_certificates(
    words: &ConnectionOptions,
    name: &str,
) -> io::Result<Vec<CertificateDer<'static>>> {
    let blocks = pem::parse_many(read_file(words, name)?).map_err(io::Error::other)?;
    let blocks = blocks.into_iter();
    Ok(blocks
        .filter(|block| block.tag() == "CERTIFICATE")
        .map(|block| CertificateDer::from(block.into_contents()))
        .collect())
}
