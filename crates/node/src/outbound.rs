//! Calls to other systems, and connections to databases: to public addresses, and to those others that the configuration names.
//!
//! Always: a host's name is resolved once, each address is checked, and the connection goes to a checked one. So nobody who may configure a backend can
//! reach what only this machine or its network can reach (server-side request forgery). Redirects are not followed, and nothing is sent in clear but to this
//! machine itself, and to servers whose answers are signed.

mod connection;
mod operator;

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use backend::{
    ANSWER_BYTES_MAX, CALL_MAX, Call, CallAnswer, CallError, CommandAnswer, Connection, Datagrams, Error, HsmKey, KeyAnswer, KeyUse,
    Outbound, Stream, TlsIdentity, TlsTrust,
};
use crypto::SecretBytes;
use reqwest::Url;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls_platform_verifier::Verifier;
use seals::{HsmKeys, KeyName};
use service::AddressBlocks;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::certificate_chain::ShortChains;

pub(crate) use operator::OperatorOutbound;

const CONNECT_MAX: Duration = Duration::from_secs(10);
/// Connections that are kept for each host.
const IDLE_CONNECTIONS_MAX: usize = 4;
/// Clients for certificate authorities of their own that are kept.
const OWN_CLIENTS_MAX: usize = 100;

/// Which other systems this node calls, and how.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OutboundConfig {
    /// Addresses that are not public and can be called all the same; `None`: none.
    pub allowed_addresses: Option<AddressBlocks>,
    /// Certificate authorities that are trusted in addition to the system's.
    pub ca_file: Option<PathBuf>,
    /// An HTTP proxy for all calls. It then decides which addresses can be called.
    pub proxy: Option<String>,
    /// Programs that backends can run, by name.
    pub commands: BTreeMap<String, NamedFile>,
    /// PKCS #11 libraries of HSMs whose keys backends can use, by name.
    pub libraries: BTreeMap<String, HsmLibrary>,
}

/// A library of HSMs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HsmLibrary {
    /// Where it is, and who can use it.
    pub file: NamedFile,
    /// The labels of the tokens that can be used; `None`: all.
    pub tokens: Option<Vec<String>>,
}

/// A program or library that backends name, and never say where it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedFile {
    /// Absolute.
    pub path: PathBuf,
    /// The paths of the namespaces in which it can be used; the root's is empty.
    pub namespaces: Vec<String>,
}

/// Sends the calls of backends.
pub(crate) struct HttpOutbound {
    config: Arc<OutboundConfig>,
    /// Made for the first call: most nodes make none, and the system may have no certificate authorities.
    client: OnceLock<Result<reqwest::Client, String>>,
    /// Those that trust other certificate authorities.
    own_clients: Mutex<HashMap<String, reqwest::Client>>,
    hsm_keys: HsmKeys,
}

impl HttpOutbound {
    /// `seal_keys`: keys in HSMs that serve no requests.
    pub(crate) fn new(config: OutboundConfig, seal_keys: Vec<KeyName>) -> HttpOutbound {
        HttpOutbound { config: Arc::new(config), client: OnceLock::new(), own_clients: Mutex::default(), hsm_keys: HsmKeys::new(seal_keys) }
    }

    /// Ends this node's sessions for the keys in HSMs.
    pub(crate) fn log_out_of_hsms(&self) {
        self.hsm_keys.log_out();
    }

    /// The client that trusts these certificate authorities; empty: the system's.
    fn client(&self, authorities: &str) -> Result<reqwest::Client, CallError> {
        if authorities.is_empty() {
            let client = self.client.get_or_init(|| client(&self.config, default_verifier(&self.config)?));
            return client.clone().map_err(CallError::NotSent);
        }
        let mut clients = self.own_clients.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = clients.get(authorities) {
            return Ok(client.clone());
        }
        let verifier = connection::own_verifier(TlsTrust { authorities, ..TlsTrust::default() });
        let new = verifier.and_then(|verifier| client(&self.config, verifier)).map_err(CallError::NotSent)?;
        if clients.len() >= OWN_CLIENTS_MAX {
            clients.clear();
        }
        clients.insert(authorities.to_owned(), new.clone());
        Ok(new)
    }
}

/// Trusts the system's certificate authorities, and those of the configuration.
fn default_verifier(config: &OutboundConfig) -> Result<Arc<dyn ServerCertVerifier>, String> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = match &config.ca_file {
        Some(file) => {
            let wrong = |error: &dyn std::fmt::Display| format!("outbound.ca_file {}: {error}", file.display());
            let pem = std::fs::read(file).map_err(|error| wrong(&error))?;
            let roots = CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>().map_err(|error| wrong(&error))?;
            Verifier::new_with_extra_roots(roots, provider)
        }
        None => Verifier::new(provider),
    };
    Ok(Arc::new(verifier.map_err(|error| format!("the system's certificate authorities cannot be read: {error}"))?))
}

fn tls_config(verifier: Arc<dyn ServerCertVerifier>, trust: TlsTrust<'_>) -> Result<rustls::ClientConfig, String> {
    let versions = if trust.requires_tls13 { &[&rustls::version::TLS13] } else { rustls::DEFAULT_VERSIONS };
    let config = rustls::ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(versions)
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ShortChains(verifier)));
    let Some(TlsIdentity { certificate, key }) = trust.identity else { return Ok(config.with_no_client_auth()) };
    let wrong = |error: &dyn std::fmt::Display| format!("the client certificate and its key: {error}");
    let chain = CertificateDer::pem_slice_iter(certificate.as_bytes()).collect::<Result<Vec<_>, _>>().map_err(|error| wrong(&error))?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|error| wrong(&error))?;
    config.with_client_auth_cert(chain, key).map_err(|error| wrong(&error))
}

fn client(config: &Arc<OutboundConfig>, verifier: Arc<dyn ServerCertVerifier>) -> Result<reqwest::Client, String> {
    let mut tls = tls_config(verifier, TlsTrust::default())?;
    tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let mut builder = reqwest::Client::builder()
        .no_proxy()
        .tls_backend_preconfigured(tls)
        .dns_resolver(Arc::new(CheckedResolver(Arc::clone(config))))
        .connect_timeout(CONNECT_MAX)
        .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
        .redirect(reqwest::redirect::Policy::none())
        .user_agent(concat!("conclave/", env!("CARGO_PKG_VERSION")));
    if let Some(proxy) = &config.proxy {
        builder = builder.proxy(reqwest::Proxy::all(proxy).map_err(|error| format!("outbound.proxy_address: {error}"))?);
    }
    builder.build().map_err(|error| error.to_string())
}

/// Whether an address belongs to the public internet (IANA's registries of special-purpose addresses, RFC 6890).
fn is_public(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => is_public_v4(address),
        IpAddr::V6(address) => is_public_v6(address),
    }
}

fn is_public_v4(address: Ipv4Addr) -> bool {
    let [a, b, c, _] = address.octets();
    let is_special = address.is_private()
        || address.is_loopback()
        || address.is_link_local()
        || address.is_documentation()
        || matches!((a, b, c), (0, ..) | (100, 64..=127, _) | (192, 0, 0) | (192, 88, 99) | (198, 18..=19, _) | (224.., ..));
    !is_special
}

fn is_public_v6(address: Ipv6Addr) -> bool {
    let [a, b, c, d, e, f, g, h] = address.segments();
    let embedded = |high: u16, low: u16| {
        let ([a, b], [c, d]) = (high.to_be_bytes(), low.to_be_bytes());
        is_public_v4(Ipv4Addr::new(a, b, c, d))
    };
    match (a, b) {
        // NAT64 and 6to4 lead to an IPv4 address.
        (0x64, 0xff9b) if [c, d, e, f] == [0; 4] => embedded(g, h),
        (0x2002, _) => embedded(b, c),
        (0x2001, 0x0000..=0x01ff | 0x0db8) => false,
        _ => a & 0xe000 == 0x2000,
    }
}

/// Why an address is not called. Names it, and what allows it.
fn refused(host: &str) -> String {
    format!("{host} is not a public address (add it to outbound.allowed_addresses in the configuration of every node)")
}

impl OutboundConfig {
    fn allows(&self, address: IpAddr) -> bool {
        is_public(address) || self.allowed_addresses.as_ref().is_some_and(|allowed| allowed.contains(address))
    }

    /// Checks what can be known of a URL before its host's name is resolved.
    fn check(&self, url: &Url, is_http_allowed: bool) -> Result<(), String> {
        let host = url.host_str().ok_or("the URL names no host")?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err("the URL holds a user name or a password".into());
        }
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
        let is_local = address.map_or(host == "localhost", |address| address.to_canonical().is_loopback());
        match url.scheme() {
            "https" => {}
            "http" if is_http_allowed => {}
            // A proxy would pass it on, and take its own machine for this one.
            "http" if is_local && self.proxy.is_none() => {}
            _ => return Err(format!("{host} can only be called with https://")),
        }
        match address {
            Some(address) if !self.allows(address) => Err(refused(host)),
            _ => Ok(()),
        }
    }
}

/// Resolves names to addresses that can be called.
struct CheckedResolver(Arc<OutboundConfig>);

impl Resolve for CheckedResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let config = Arc::clone(&self.0);
        Box::pin(async move {
            let found: Vec<SocketAddr> = tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            // A proxy is named by the operator.
            let is_proxy =
                config.proxy.as_ref().and_then(|proxy| Url::parse(proxy).ok()).is_some_and(|proxy| proxy.host_str() == Some(name.as_str()));
            let allowed: Vec<SocketAddr> = found.into_iter().filter(|found| is_proxy || config.allows(found.ip())).collect();
            match allowed.is_empty() {
                true => Err(refused(name.as_str()).into()),
                false => Ok(Box::new(allowed.into_iter()) as Addrs),
            }
        })
    }
}

/// The innermost reasons of an error, without the URL, which may hold a secret.
fn reason(error: reqwest::Error) -> String {
    let error = error.without_url();
    let mut text = error.to_string();
    let mut source = std::error::Error::source(&error);
    while let Some(inner) = source {
        text = inner.to_string();
        source = inner.source();
    }
    text
}

#[async_trait::async_trait]
impl Outbound for HttpOutbound {
    async fn call(&self, call: Call) -> Result<CallAnswer, CallError> {
        let url = Url::parse(&call.url).map_err(|_| CallError::NotSent("the address is not a URL".into()))?;
        self.config.check(&url, call.is_http_allowed).map_err(CallError::NotSent)?;
        let method = reqwest::Method::from_bytes(call.method.as_bytes()).map_err(|error| CallError::NotSent(error.to_string()))?;
        let mut request = self.client(&call.authorities)?.request(method, url).timeout(CALL_MAX);
        for (name, value) in &call.headers {
            request = request.header(name, value.as_str());
        }
        if !call.body.is_empty() {
            // EXPOSE: it is what the other system is to get.
            request = request.body(call.body.expose().to_vec());
        }
        let answer = request.send().await.map_err(|error| match error.is_connect() || error.is_builder() {
            true => CallError::NotSent(reason(error)),
            false if error.is_timeout() => CallError::Unknown(format!("no answer within {} s", CALL_MAX.as_secs())),
            false => CallError::Unknown(reason(error)),
        })?;
        let status = answer.status().as_u16();
        let seconds = answer.headers().get(http::header::RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        Ok(CallAnswer { status, retry_after: seconds.map(Duration::from_secs), body: read(answer).await? })
    }

    async fn run(&self, namespace: &str, name: &str, argument: &str, input: SecretBytes) -> Result<CommandAnswer, CallError> {
        let command = self.config.commands.get(name).filter(|command| command.serves(namespace));
        let NamedFile { path, .. } = command.ok_or_else(|| {
            CallError::NotSent(format!(
                "there is no command {name:?} for this namespace (add it to outbound in the configuration of every node)"
            ))
        })?;
        match tokio::time::timeout(CALL_MAX, run(path, argument, input)).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error)) => Err(CallError::NotSent(format!("run {}: {error}", path.display()))),
            Err(_) => Err(CallError::Unknown(format!("the command {name} has not ended within {} s", CALL_MAX.as_secs()))),
        }
    }

    async fn connect(&self, host: &str, port: u16) -> Result<Connection, CallError> {
        connection::connect(&self.config, host, port).await.map_err(CallError::NotSent)
    }

    async fn connect_udp(&self, host: &str, port: u16) -> Result<Box<dyn Datagrams>, CallError> {
        connection::connect_udp(&self.config, host, port).await.map_err(CallError::NotSent)
    }

    async fn start_tls(&self, stream: Box<dyn Stream>, host: &str, trust: TlsTrust<'_>) -> Result<Box<dyn Stream>, CallError> {
        connection::start_tls(&self.config, stream, host, trust).await.map_err(CallError::NotSent)
    }

    async fn use_hsm_key(&self, namespace: &str, key: &HsmKey, usage: KeyUse<'_>) -> Result<KeyAnswer, Error> {
        let library = self.config.libraries.get(&key.library).filter(|library| library.file.serves(namespace)).ok_or_else(|| {
            let text = format!(
                "this node has no kms_library {:?} for this namespace (add it, or the namespace, to the configuration of every node)",
                key.library
            );
            // When a key is configured, that is the caller's mistake. Later, another node may have the library.
            if matches!(usage, KeyUse::LogIn | KeyUse::Describe) { Error::Invalid(text) } else { Error::Unavailable(text) }
        })?;
        if let Some(tokens) = &library.tokens
            && !key.token_label.as_ref().is_some_and(|label| tokens.contains(label))
        {
            let known = tokens.join(", ");
            return Err(Error::Invalid(format!(
                "the library {:?} can be used for these tokens only: {known} (set token_label)",
                key.library
            )));
        }
        self.hsm_keys.use_key(&library.file.path, namespace, key, usage).await
    }
}

impl NamedFile {
    /// Others learn nothing of one that is not for them.
    fn serves(&self, namespace: &str) -> bool {
        self.namespaces.iter().any(|allowed| allowed == namespace)
    }
}

/// Runs a program without a shell: the input comes by stdin, so that no secret is among its arguments or in its environment.
async fn run(path: &Path, argument: &str, input: SecretBytes) -> std::io::Result<CommandAnswer> {
    let mut command = tokio::process::Command::new(path);
    command.arg(argument).env_clear().env("PATH", "/usr/local/bin:/usr/bin:/bin").current_dir("/").kill_on_drop(true);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let (Some(mut stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) else {
        return Err(std::io::ErrorKind::BrokenPipe.into());
    };
    let mut output = Vec::new();
    let write = async move {
        // EXPOSE: it is what the program is to get. One that does not read it all is asked for its answer all the same.
        let _written = stdin.write_all(input.expose()).await;
    };
    let mut limited = stdout.take(ANSWER_BYTES_MAX as u64);
    let (_, read) = tokio::join!(write, limited.read_to_end(&mut output));
    read?;
    Ok(CommandAnswer { code: child.wait().await?.code(), output: SecretBytes::from(output) })
}

async fn read(mut answer: reqwest::Response) -> Result<SecretBytes, CallError> {
    let mut body = Vec::new();
    while let Some(chunk) = answer.chunk().await.map_err(|error| CallError::Unknown(format!("the answer broke off: {}", reason(error))))? {
        if body.len() + chunk.len() > ANSWER_BYTES_MAX {
            return Err(CallError::Unknown(format!("the answer is longer than {ANSWER_BYTES_MAX} bytes")));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(SecretBytes::from(body))
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use super::*;

    #[tokio::test]
    async fn only_configured_commands_are_run_and_get_their_input_by_stdin() {
        let command = |path: &str| NamedFile { path: PathBuf::from(path), namespaces: vec![String::new()] };
        let commands = [("echo", "/bin/cat"), ("missing", "/nowhere/x")].map(|(name, path)| (name.to_owned(), command(path)));
        let outbound = HttpOutbound::new(OutboundConfig { commands: commands.into(), ..OutboundConfig::default() }, Vec::new());
        let run = async |name: &str, argument: &str| outbound.run("", name, argument, SecretBytes::from(b"{}".to_vec())).await;
        let Ok(answer) = run("echo", "-").await else { panic!("cat runs") };
        assert_eq!((answer.code, answer.output.expose()), (Some(0), &b"{}"[..]));
        for (name, part) in [("missing", "/nowhere/x"), ("/bin/cat", "there is no command"), ("", "there is no command")] {
            let Err(CallError::NotSent(text)) = run(name, "list").await else { panic!("{name}") };
            assert!(text.contains(part), "{text}");
        }
        let elsewhere = outbound.run("team", "echo", "-", SecretBytes::from(b"{}".to_vec())).await;
        assert!(matches!(elsewhere, Err(CallError::NotSent(text)) if text.contains("for this namespace")));
    }

    #[test]
    fn only_public_addresses_are_called() {
        for (address, want) in [
            ("8.8.8.8", true),
            ("127.0.0.1", false),
            ("10.1.2.3", false),
            ("172.16.0.1", false),
            ("192.168.1.1", false),
            ("169.254.169.254", false),
            ("100.100.100.200", false),
            ("0.0.0.0", false),
            ("224.0.0.1", false),
            ("255.255.255.255", false),
            ("192.0.0.192", false),
            ("::1", false),
            ("::", false),
            ("::ffff:169.254.169.254", false),
            ("64:ff9b::a9fe:a9fe", false),
            ("64:ff9b::808:808", true),
            ("2002:a9fe:a9fe::1", false),
            ("fe80::1", false),
            ("fd00:ec2::254", false),
            ("ff02::1", false),
            ("2001:db8::1", false),
            ("2606:4700:4700::1111", true),
        ] {
            assert_eq!(is_public(address.parse().unwrap()), want, "{address}");
        }
    }

    #[test]
    fn a_url_is_checked_before_anything_is_sent() {
        let own =
            OutboundConfig { allowed_addresses: AddressBlocks::parse(&["127.0.0.0/8", "10.0.0.0/8"]).ok(), ..OutboundConfig::default() };
        for (url, by_default, by_own) in [
            ("https://api.nexmo.com/x", true, true),
            ("http://api.nexmo.com/x", false, false),
            ("http://127.0.0.1:9000/", false, true),
            ("https://10.0.0.7/", false, true),
            ("http://10.0.0.7/", false, false),
            ("https://[::1]/", false, false),
            ("https://0x7f.1/", false, true),
            ("https://user:password@api.nexmo.com/", false, false),
            ("file:///etc/passwd", false, false),
        ] {
            let url = Url::parse(url).unwrap();
            assert_eq!(OutboundConfig::default().check(&url, false).is_ok(), by_default, "{url}");
            assert_eq!(own.check(&url, false).is_ok(), by_own, "{url}");
        }
        // For answers that are signed.
        for (url, by_default) in [("http://ocsp.example.com/", true), ("http://10.0.0.7/", false), ("http://127.0.0.1/", false)] {
            assert_eq!(OutboundConfig::default().check(&Url::parse(url).unwrap(), true).is_ok(), by_default, "{url}");
        }
    }

    /// Answers one connection with these bytes.
    fn serve(answer: &'static str) -> String {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let _ = stream.read(&mut [0; 4096]);
            let _ = stream.write_all(answer.as_bytes());
        });
        format!("http://localhost:{port}/x?key=hidden")
    }

    #[tokio::test]
    async fn redirects_are_answers_and_names_are_checked_when_they_are_resolved() {
        let url = serve("HTTP/1.1 302 Found\r\nlocation: http://localhost:1/\r\nretry-after: 7\r\ncontent-length: 2\r\n\r\nno");
        let strict = HttpOutbound::new(OutboundConfig::default(), Vec::new());
        let Err(CallError::NotSent(error)) = strict.call(Call::new("GET", &url)).await else { panic!("it was sent") };
        assert!(error.contains("outbound.allowed_addresses") && !error.contains("hidden"), "{error}");
        let allowed_addresses = AddressBlocks::parse(&["127.0.0.1", "::1"]).ok();
        let open = HttpOutbound::new(OutboundConfig { allowed_addresses, ..OutboundConfig::default() }, Vec::new());
        let answer = open.call(Call::new("GET", &url)).await.unwrap_or_else(|error| panic!("{error}"));
        assert_eq!((answer.status, answer.retry_after, answer.body.expose()), (302, Some(Duration::from_secs(7)), &b"no"[..]));
        let cut = serve("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nno");
        assert!(matches!(open.call(Call::new("POST", &cut)).await, Err(CallError::Unknown(_))), "it may have been carried out");
    }
}
