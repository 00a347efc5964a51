//! IP address and CIDR functions. Follows Kubernetes' `library/ip.go` and `library/cidr.go`.

use super::Function;
use super::strings::one;
use crate::error::EvalError;
use crate::value::{Outcome, Value};
use std::net::IpAddr;

pub(super) const FUNCTIONS: &[Function] = &[
    Function {
        name: "ip",
        signatures: &["(string) -> ip"],
        call: |args| one(args, |text| address(text).map(Value::Ip)),
    },
    Function {
        name: "ip",
        signatures: &["cidr.() -> ip"],
        call: |args| match args {
            [Value::Cidr(address, _)] => Ok(Value::Ip(*address)),
            _ => Err(EvalError::no_such_overload()),
        },
    },
    Function {
        name: "isIP",
        signatures: &["(string) -> bool"],
        call: |args| one(args, |text| Ok(Value::Bool(address(text).is_ok()))),
    },
    Function {
        name: "ip.isCanonical",
        signatures: &["(string) -> bool"],
        call: |args| one(args, |text| Ok(Value::Bool(address(text)?.to_string() == text))),
    },
    Function {
        name: "family",
        signatures: &["ip.() -> int"],
        call: |args| match args {
            [Value::Ip(address)] => Ok(Value::Int(if address.is_ipv4() { 4 } else { 6 })),
            _ => Err(EvalError::no_such_overload()),
        },
    },
    Function {
        name: "isUnspecified",
        signatures: &["ip.() -> bool"],
        call: |args| test(args, IpAddr::is_unspecified),
    },
    Function {
        name: "isLoopback",
        signatures: &["ip.() -> bool"],
        call: |args| test(args, IpAddr::is_loopback),
    },
    Function {
        name: "isLinkLocalMulticast",
        signatures: &["ip.() -> bool"],
        call: |args| {
            test(args, |address| match address {
                IpAddr::V4(address) => address.octets()[..3] == [224, 0, 0],
                IpAddr::V6(address) => address.segments()[0] & 0xff0f == 0xff02,
            })
        },
    },
    Function {
        name: "isLinkLocalUnicast",
        signatures: &["ip.() -> bool"],
        call: |args| test(args, is_link_local),
    },
    Function {
        name: "isGlobalUnicast",
        signatures: &["ip.() -> bool"],
        call: |args| {
            test(args, |address| {
                let broadcast = matches!(address, IpAddr::V4(address) if address.is_broadcast());
                !(broadcast
                    || address.is_unspecified()
                    || address.is_loopback()
                    || address.is_multicast()
                    || is_link_local(address))
            })
        },
    },
    Function {
        name: "cidr",
        signatures: &["(string) -> cidr"],
        call: |args| {
            one(args, |text| {
                range(text).map(|(address, length)| Value::Cidr(address, length))
            })
        },
    },
    Function {
        name: "isCIDR",
        signatures: &["(string) -> bool"],
        call: |args| one(args, |text| Ok(Value::Bool(range(text).is_ok()))),
    },
    Function {
        name: "containsIP",
        signatures: &["cidr.(ip) -> bool", "cidr.(string) -> bool"],
        call: |args| match &args[1] {
            Value::Ip(address) => contains(&args[0], *address, bits(*address)),
            Value::String(text) => {
                address(text).and_then(|address| contains(&args[0], address, bits(address)))
            }
            _ => Err(EvalError::no_such_overload()),
        },
    },
    Function {
        name: "containsCIDR",
        signatures: &["cidr.(cidr) -> bool", "cidr.(string) -> bool"],
        call: |args| match &args[1] {
            Value::Cidr(address, length) => contains(&args[0], *address, *length),
            Value::String(text) => {
                let (address, length) = range(text)?;
                contains(&args[0], address, length)
            }
            _ => Err(EvalError::no_such_overload()),
        },
    },
    Function {
        name: "prefixLength",
        signatures: &["cidr.() -> int"],
        call: |args| match args {
            [Value::Cidr(_, length)] => Ok(Value::Int((*length).into())),
            _ => Err(EvalError::no_such_overload()),
        },
    },
    Function {
        name: "masked",
        signatures: &["cidr.() -> cidr"],
        call: |args| match args {
            [Value::Cidr(address, length)] => Ok(Value::Cidr(masked(*address, *length), *length)),
            _ => Err(EvalError::no_such_overload()),
        },
    },
];

fn test<'a>(args: &[Value<'a>], is: fn(&IpAddr) -> bool) -> Outcome<'a> {
    match args {
        [Value::Ip(address)] => Ok(Value::Bool(is(address))),
        _ => Err(EvalError::no_such_overload()),
    }
}

fn is_link_local(address: &IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

fn address(text: &str) -> Result<IpAddr, EvalError> {
    if text.contains('%') {
        let why = format!("IP address {text:?} with zone value is not allowed");
        return Err(EvalError::new(why));
    }
    let found: IpAddr = text.parse().map_err(|_| {
        EvalError::new(format!(
            "IP Address {text:?} parse error during conversion from string: ParseAddr({text:?}): unable to parse IP"
        ))
    })?;
    not_mapped(found, text)
}

fn not_mapped(address: IpAddr, text: &str) -> Result<IpAddr, EvalError> {
    match address {
        IpAddr::V6(inner) if inner.to_ipv4_mapped().is_some() => Err(EvalError::new(format!(
            "IPv4-mapped IPv6 address {text:?} is not allowed"
        ))),
        _ => Ok(address),
    }
}

fn range(text: &str) -> Result<(IpAddr, u8), EvalError> {
    let wrong = |why: &str| {
        EvalError::new(format!(
            "network address parse error during conversion from string: netip.ParsePrefix({text:?}): {why}"
        ))
    };
    let (address, length) = text.rsplit_once('/').ok_or_else(|| wrong("no '/'"))?;
    let address: IpAddr = address.parse().map_err(|_| wrong("unable to parse IP"))?;
    let plain = length == "0" || !length.starts_with(['0', '+', '-']);
    let length: u8 = length
        .parse()
        .ok()
        .filter(|_| plain)
        .ok_or_else(|| wrong("bad bits after slash"))?;
    if length > bits(address) {
        return Err(wrong("prefix length out of range"));
    }
    Ok((not_mapped(address, text)?, length))
}

fn bits(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

fn masked(address: IpAddr, length: u8) -> IpAddr {
    match address {
        IpAddr::V4(address) => {
            let mask = u32::MAX.checked_shl(u32::from(32 - length)).unwrap_or(0);
            IpAddr::V4((u32::from(address) & mask).into())
        }
        IpAddr::V6(address) => {
            let mask = u128::MAX.checked_shl(u32::from(128 - length)).unwrap_or(0);
            IpAddr::V6((u128::from(address) & mask).into())
        }
    }
}

/// Whether `cidr` contains the whole subnet `address/inner_length`.
fn contains<'a>(cidr: &Value<'a>, address: IpAddr, inner_length: u8) -> Outcome<'a> {
    let Value::Cidr(network, length) = *cidr else {
        return Err(EvalError::no_such_overload());
    };
    let may_fit = length <= inner_length && network.is_ipv4() == address.is_ipv4();
    Ok(Value::Bool(
        may_fit && masked(network, length) == masked(address, length),
    ))
}
