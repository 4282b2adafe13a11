//! Ranges of addresses in CIDR notation, such as `10.0.0.0/8` (KIP-1276).

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Addresses that begin with the same bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressRange {
    network: IpAddr,
    /// Number of leading bits that all addresses of the range share.
    prefix: u32,
}

impl AddressRange {
    /// Parses `ADDRESS/BITS`. The address may have host bits set, as in `10.0.0.1/8`.
    ///
    /// # Errors
    /// Kafka's error message.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.contains(':') { parse_v6(text) } else { parse_v4(text) }
    }

    /// True if the address is in the range. IPv4 addresses are never in a range of IPv6 addresses.
    pub fn contains(&self, address: IpAddr) -> bool {
        let shared = match (self.network, address) {
            (IpAddr::V4(network), IpAddr::V4(address)) => {
                (network.to_bits() ^ address.to_bits()).leading_zeros()
            }
            (IpAddr::V6(network), IpAddr::V6(address)) => {
                (network.to_bits() ^ address.to_bits()).leading_zeros()
            }
            _ => return false,
        };
        shared >= self.prefix
    }
}

fn parse_v4(text: &str) -> Result<AddressRange, String> {
    let unknown = || format!("Could not parse [{text}]");
    let (address, prefix) = text.split_once('/').ok_or_else(unknown)?;
    // Java parses 010 as ten, whereas the parser of `Ipv4Addr` rejects it, so parse the octets by hand.
    let number = |part: &str, digits| {
        let valid = (1..=digits).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_digit());
        if valid { part.parse::<u32>().map_err(|_| unknown()) } else { Err(unknown()) }
    };
    let prefix = number(prefix, 2)?;
    let parts = address.split('.').map(|part| number(part, 3)).collect::<Result<Vec<u32>, _>>()?;
    let parts: [u32; 4] = parts.try_into().map_err(|_| unknown())?;
    if let Some(part) = parts.iter().find(|part| **part > 255) {
        return Err(format!("Value [{part}] not in range [0,255]"));
    }
    if prefix > 32 {
        return Err(format!("Value [{prefix}] not in range [0,32]"));
    }
    let bits = parts.iter().fold(0, |bits, part| bits << 8 | part);
    Ok(AddressRange { network: Ipv4Addr::from_bits(bits).into(), prefix })
}

fn parse_v6(text: &str) -> Result<AddressRange, String> {
    let unknown = |part: &str, why: &str| Err(format!("Could not parse [{part}]{why}"));
    let Some((address, prefix)) = text.split_once('/') else {
        return unknown(text, " - missing prefix length");
    };
    let Ok(prefix) = prefix.parse::<i32>() else { return unknown(text, " - invalid prefix length") };
    let Some(prefix) = u32::try_from(prefix).ok().filter(|prefix| *prefix <= 128) else {
        return unknown(text, " - prefix length must be between 0 and 128");
    };
    // Java also accepts brackets and a zone id, as in `[fe80::1%1]`. The zone does not affect matching.
    let bare = address.strip_prefix('[').and_then(|inside| inside.strip_suffix(']')).unwrap_or(address);
    let bare = bare.split_once('%').map_or(bare, |(bare, _)| bare);
    match bare.parse::<Ipv6Addr>() {
        Ok(network) if network.to_ipv4_mapped().is_some() => unknown(address, " - not an IPv6 address"),
        Ok(network) => Ok(AddressRange { network: network.into(), prefix }),
        Err(_) => unknown(address, ""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contains_addresses_with_the_same_prefix() {
        for (range, address, expected) in [
            ("10.9.9.9/8", "10.0.0.1", true),
            ("10.9.9.9/8", "11.0.0.1", false),
            ("010.0.0.0/8", "10.0.0.1", true),
            ("10.0.0.1/32", "10.0.0.1", true),
            ("10.0.0.1/32", "10.0.0.0", false),
            ("10.0.0.0/24", "10.0.0.255", true),
            ("10.0.0.0/24", "10.0.1.0", false),
            ("0.0.0.0/0", "255.0.0.1", true),
            ("0.0.0.0/0", "::1", false),
            ("::/0", "10.0.0.1", false),
            ("::/0", "fe80::1", true),
            ("[fe80::1%1]/10", "fe80::2", true),
            ("::1/128", "::1", true),
            ("::1/128", "::2", false),
            ("2001:db8::/33", "2001:db8:7fff::1", true),
            ("2001:db8::/33", "2001:db8:8000::1", false),
        ] {
            let parsed = AddressRange::parse(range).expect("valid");
            assert_eq!(parsed.contains(address.parse().expect("valid")), expected, "{address} in {range}");
        }
    }

    #[test]
    fn explains_invalid_ranges_in_kafkas_words() {
        for (text, problem) in [
            ("127.0.0.0/33", "Value [33] not in range [0,32]"),
            ("300.0.0.0/33", "Value [300] not in range [0,255]"),
            ("127.0.0.0/100", "Could not parse [127.0.0.0/100]"),
            ("127.0.0.1/", "Could not parse [127.0.0.1/]"),
            ("1.2.3/8", "Could not parse [1.2.3/8]"),
            ("abc/8", "Could not parse [abc/8]"),
            ("::1/129", "Could not parse [::1/129] - prefix length must be between 0 and 128"),
            ("::1/-1", "Could not parse [::1/-1] - prefix length must be between 0 and 128"),
            ("::1/", "Could not parse [::1/] - invalid prefix length"),
            ("::g/5", "Could not parse [::g]"),
            ("::ffff:10.0.0.1/104", "Could not parse [::ffff:10.0.0.1] - not an IPv6 address"),
        ] {
            assert_eq!(AddressRange::parse(text), Err(problem.to_owned()), "{text}");
        }
    }
}
