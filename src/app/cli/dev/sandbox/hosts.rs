//! The addresses of `--allow-host`, and where the bot finds them in its sandbox.

use std::{
    collections::BTreeMap,
    fmt,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    str::FromStr,
};

use url::Host;

/// Names get the addresses from this one on. They are reserved for tests of networks (RFC 2544).
const NAMES_FROM: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);

/// An address outside the sandbox.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(in crate::app::cli::dev) struct AllowedHost {
    host: Host,
    port: u16,
}

/// What the bot finds in its sandbox.
#[derive(Debug, Default)]
pub(super) struct HostsInside {
    pub(super) addresses: BTreeMap<SocketAddr, AllowedHost>,
    names: BTreeMap<String, Ipv4Addr>,
}

impl FromStr for AllowedHost {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (host, port) = text.rsplit_once(':').filter(|(host, _)| !host.contains('*'))?;
            let host = Host::parse(host).ok()?;
            Some(Self { host, port: port.parse().ok().filter(|port| *port != 0)? })
        };
        parse().ok_or("expected a host and a port, such as localhost:5432 or api.example.org:443")
    }
}

impl fmt::Display for AllowedHost {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.host, self.port)
    }
}

impl HostsInside {
    pub(super) fn of(allowed: &[AllowedHost]) -> Self {
        let mut inside = Self::default();
        for outside in allowed {
            let address: IpAddr = match &outside.host {
                Host::Ipv4(address) => (*address).into(),
                Host::Ipv6(address) => (*address).into(),
                Host::Domain(name) if name == "localhost" => Ipv4Addr::LOCALHOST.into(),
                Host::Domain(name) => {
                    let next = NAMES_FROM.to_bits() + inside.names.len() as u32;
                    (*inside.names.entry(name.clone()).or_insert_with(|| next.into())).into()
                }
            };
            inside.addresses.insert(SocketAddr::new(address, outside.port), outside.clone());
        }
        inside
    }

    /// The sandbox's `/etc/hosts`, made from that of the machine.
    pub(super) fn file(&self, real: &str) -> String {
        let is_replaced = |word: &&str| self.names.contains_key(&word.to_lowercase());
        let allowed = self.names.iter().map(|(name, address)| format!("{address} {name}\n"));
        let others = real.lines().map(|line| {
            let words: Vec<_> = line.split_whitespace().filter(|word| !is_replaced(word)).collect();
            words.join(" ") + "\n"
        });
        allowed.chain(others).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inside(allowed: &str) -> HostsInside {
        HostsInside::of(&allowed.split(' ').map(|host| host.parse().unwrap()).collect::<Vec<_>>())
    }

    #[test]
    fn only_a_host_with_a_port_is_accepted() {
        for wrong in ["db", "5432", ":5432", "db:0", "https://db:443", "*.db:443", "::1:5432"] {
            assert!(wrong.parse::<AllowedHost>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn an_address_stays_and_each_name_gets_its_own() {
        let inside =
            inside("localhost:1 127.0.0.1:1 [::1]:2 10.0.0.7:3 a.test:4 b.test:4 A.test:5");

        let addresses: Vec<_> = inside.addresses.keys().map(ToString::to_string).collect();

        let expected = "10.0.0.7:3 127.0.0.1:1 198.18.0.1:4 198.18.0.1:5 198.18.0.2:4 [::1]:2";
        assert_eq!(addresses.join(" "), expected);
    }

    #[test]
    fn an_allowed_name_loses_its_real_address() {
        let file = inside("db:5432").file("127.0.0.1\tlocalhost DB\n");

        assert_eq!(file, "198.18.0.1 db\n127.0.0.1 localhost\n");
    }
}
