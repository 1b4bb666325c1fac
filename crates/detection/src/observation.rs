//! [`Observation`]: what a finished request says about itself. [`Who`]: whose token it came with.

use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use types::Timestamp;

/// Callers choose the names of their programs.
const CLIENT_BYTES_MAX: usize = 64;

/// What was requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Of a secret.
    Read,
    /// Of names of secrets.
    List,
    /// Reads or lists what is no secret.
    Inspect,
    /// Create, update or patch.
    Write,
    /// Also of versions.
    Delete,
    /// A request to an auth method that needs no token.
    Login,
    /// For secrets, by their values.
    Search,
    /// Writes a policy that gives `sudo`, or rights to every path.
    Empower,
}

impl Action {
    fn name(self) -> &'static str {
        match self {
            Action::Read => "read",
            Action::List => "list",
            Action::Inspect => "inspect",
            Action::Write | Action::Empower => "write",
            Action::Search => "search",
            Action::Delete => "delete",
            Action::Login => "login",
        }
    }
}

/// What came of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It was answered.
    Done,
    /// By policy, or because the credentials are wrong.
    Denied,
    /// For another reason.
    Failed,
}

/// A finished request. Holds no secret.
#[derive(Debug, Clone, Copy)]
pub struct Observation<'a> {
    /// When it was answered.
    pub time: Timestamp,
    /// The caller's token: a hash that only this cluster can compute. `None`: there is none, or it is not valid.
    pub token: Option<u64>,
    /// Another token that came with the request: one that is not valid, since it may have ended, or one that the request is about. As above.
    pub other_token: Option<u64>,
    /// The token of a wrapped answer that was requested. As above.
    pub wrapping_token: Option<u64>,
    /// Whether the token has the policy `root`.
    pub is_root: bool,
    /// What was requested.
    pub action: Action,
    /// The namespace's path, which ends with a slash or is empty.
    pub namespace: &'a str,
    /// The path in the namespace.
    pub path: &'a str,
    /// What the request is about, in two parts, which stay the same when a mount is moved: the mount's id and the name of a secret or a login there.
    /// Without a mount, the namespace and the path.
    pub thing: [&'a str; 2],
    /// What came of it.
    pub outcome: Outcome,
    /// Of the caller.
    pub address: Option<IpAddr>,
    /// What the caller's program says of itself: the header `User-Agent`. Empty: nothing.
    pub user_agent: &'a str,
}

/// Whose token it is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Who {
    /// The same for all tokens of a person or a workload, which get new ones all the time.
    pub name: String,
    /// Whether it is a person, as far as the auth method tells.
    pub is_person: bool,
    /// Empty: there is no entity.
    pub entity_id: String,
    /// Of this token; empty: it has none.
    pub accessor: String,
}

impl Observation<'_> {
    /// From the root namespace on.
    pub(crate) fn full_path(&self) -> String {
        format!("{}{}", self.namespace, self.path)
    }

    /// What happened, for people.
    pub(crate) fn describe(&self) -> String {
        format!("{} {}", self.action.name(), self.full_path())
    }

    /// The part of the cluster that a path belongs to: the first three segments below its namespace, such as `secret/data/payments`.
    pub(crate) fn area(&self) -> Cow<'_, str> {
        let end = self.path.match_indices('/').nth(2).map_or(self.path.len(), |(end, _)| end);
        Cow::Borrowed(self.namespace) + &self.path[..end]
    }

    /// The caller's program without its version: `Go-http-client`, for example.
    pub(crate) fn client(&self) -> &str {
        let end =
            self.user_agent.find(|c: char| matches!(c, '/' | ' ' | '(' | ';') || !c.is_ascii_graphic()).unwrap_or(self.user_agent.len());
        let name = &self.user_agent[..end];
        &name[..name.len().min(CLIENT_BYTES_MAX)]
    }

    /// The caller's network.
    pub(crate) fn network(&self) -> Option<Network> {
        self.address.map(Network::of)
    }
}

/// Where a request comes from: a /24 of IPv4, or a /64 of IPv6.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Network(u64);

impl Network {
    /// Marks IPv4 in bits that are free there: the prefix of an IPv6 address that no network has.
    const V4: u64 = 0xffff << 48;

    fn of(address: IpAddr) -> Network {
        match address.to_canonical() {
            IpAddr::V4(address) => Network(Network::V4 | u64::from(address.to_bits() >> 8)),
            IpAddr::V6(address) => Network((address.to_bits() >> 64) as u64),
        }
    }

    /// One of its addresses.
    pub(crate) fn address(self) -> IpAddr {
        if self.0 & Network::V4 == Network::V4 {
            IpAddr::V4(Ipv4Addr::from_bits((self.0 as u32) << 8 | 1))
        } else {
            IpAddr::V6(Ipv6Addr::from_bits(u128::from(self.0) << 64 | 1))
        }
    }

    /// As it is sent and stored.
    pub(crate) fn to_bits(self) -> u64 {
        self.0
    }

    pub(crate) fn from_bits(bits: u64) -> Network {
        Network(bits)
    }
}

impl std::fmt::Display for Network {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.0 & Network::V4 == Network::V4 {
            let [_, _, _, _, _, a, b, c] = self.0.to_be_bytes();
            write!(f, "{a}.{b}.{c}.0/24")
        } else {
            write!(f, "{}/64", Ipv6Addr::from_bits(u128::from(self.0) << 64))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EMPTY: Observation<'static> = Observation {
        time: Timestamp(0),
        token: None,
        other_token: None,
        wrapping_token: None,
        is_root: false,
        action: Action::Read,
        namespace: "",
        path: "",
        thing: ["", ""],
        outcome: Outcome::Done,
        address: None,
        user_agent: "",
    };

    fn of(namespace: &str, path: &str, address: &str) -> (String, Option<String>) {
        let observation = Observation { namespace, path, address: address.parse().ok(), ..EMPTY };
        (observation.area().into_owned(), observation.network().map(|network| network.to_string()))
    }

    #[test]
    fn a_client_is_named_without_its_version() {
        let long = "x".repeat(100);
        for (user_agent, client) in [
            ("Go-http-client/2.0", "Go-http-client"),
            ("conclave/0.1.0", "conclave"),
            ("python-hvac", "python-hvac"),
            ("Mozilla/5.0 (X11; Linux x86_64)", "Mozilla"),
            ("vault api (go)", "vault"),
            ("caf\u{e9}", "caf"),
            ("", ""),
            (&long, &long[..64]),
        ] {
            let observation = Observation { user_agent, ..EMPTY };
            assert_eq!(observation.client(), client, "{user_agent}");
        }
    }

    #[test]
    fn areas_and_networks_are_coarse() {
        assert_eq!(of("", "secret/data/app/db/password", "10.1.2.3"), ("secret/data/app".into(), Some("10.1.2.0/24".into())));
        assert_eq!(of("team/", "sys/mounts", "2001:db8:1:2:3::1"), ("team/sys/mounts".into(), Some("2001:db8:1:2::/64".into())));
        assert_eq!(of("", "a", "::ffff:10.1.2.3").1, Some("10.1.2.0/24".into()));
        assert_eq!(of("", "a", "").1, None);
        for (address, first) in [("10.1.2.3", "10.1.2.1"), ("2001:db8:1:2:3::1", "2001:db8:1:2::1")] {
            assert_eq!(Network::of(address.parse().unwrap()).address(), first.parse::<IpAddr>().unwrap());
        }
    }
}
