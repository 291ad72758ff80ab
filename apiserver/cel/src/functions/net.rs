//! The IP, CIDR and URL libraries.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;

use kuorum_schema::gofmt::quote;
use kuorum_schema::names;
use kuorum_schema::url::Url;

use super::FunctionCall;
use crate::budget::{Budget, ITEM_STEPS};
use crate::error::Error;
use crate::value::cidr::Cidr;
use crate::value::{Entries, EvalResult, Map, Value, address};

pub(super) fn call<'a>(call: &FunctionCall<'_, 'a>) -> Option<EvalResult<'a>> {
    Some(match (call.target, call.function, call.arguments) {
        (None, "ip", [Value::String(text)]) => parse_ip(text).map(Value::Ip).map_err(Error::new),
        (None, "isIP", [Value::String(text)]) => Ok(Value::Bool(parse_ip(text).is_ok())),
        (None, "ip.isCanonical", [Value::String(text)]) => parse_ip(text)
            .map(|address| Value::Bool(address.to_string() == **text))
            .map_err(Error::new),
        (None, "cidr", [Value::String(text)]) => Cidr::parse(text).map(Value::Cidr).map_err(|reason| {
            Error::new(format!("network address parse error during conversion from string: {reason}"))
        }),
        (None, "isCIDR", [Value::String(text)]) => Ok(Value::Bool(Cidr::parse(text).is_ok())),
        (None, "url", [Value::String(text)]) => Url::parse_reference(text)
            .map(|url| Value::Url(Rc::new(url)))
            .map_err(|reason| Error::new(format!("URL parse error during conversion from string: {reason}"))),
        (None, "isURL", [Value::String(text)]) => Ok(Value::Bool(Url::parse(text).is_ok())),
        (Some(Value::Ip(address)), function, []) => ip_method(*address, function)?,
        (Some(Value::Cidr(network)), function, arguments) => cidr_method(network, function, arguments)?,
        (Some(Value::Url(url)), "getQuery", []) => query(url, call.budget),
        (Some(Value::Url(url)), function, []) => Ok(url_method(url, function)?),
        _ => return None,
    })
}

fn parse_ip(text: &str) -> Result<IpAddr, String> {
    let error =
        |reason: &str| format!("IP Address {} parse error during conversion from string: {reason}", quote(text));
    if text.contains('%') {
        return Err(format!("IP address {} with zone value is not allowed", quote(text)));
    }

    let address = address::parse(text).map_err(|reason| error(&reason))?;
    match address {
        IpAddr::V6(v6) if v6.to_ipv4_mapped().is_some() => {
            Err(format!("IPv4-mapped IPv6 address {} is not allowed", quote(text)))
        }
        address => Ok(address),
    }
}

fn ip_method<'a>(address: IpAddr, function: &str) -> Option<EvalResult<'a>> {
    let link_local = names::ip::is_link_local(address);
    let link_local_multicast = names::ip::is_link_local_multicast(address);
    Some(Ok(match function {
        "family" => Value::Int(if address.is_ipv4() { 4 } else { 6 }),
        "isUnspecified" => Value::Bool(address.is_unspecified()),
        "isLoopback" => Value::Bool(address.is_loopback()),
        "isLinkLocalUnicast" => Value::Bool(link_local),
        "isLinkLocalMulticast" => Value::Bool(link_local_multicast),
        "isGlobalUnicast" => Value::Bool(names::ip::is_global_unicast(address)),
        _ => return None,
    }))
}

fn cidr_method<'a>(network: &Cidr, function: &str, arguments: &[Value<'a>]) -> Option<EvalResult<'a>> {
    Some(match (function, arguments) {
        ("ip", []) => Ok(Value::Ip(network.address)),
        ("prefixLength", []) => Ok(Value::Int(network.bits.into())),
        ("isMask", []) => Ok(Value::Bool(network.address == network.masked().address)),
        ("masked", []) => Ok(Value::Cidr(network.masked())),
        ("containsIP", [Value::Ip(address)]) => Ok(Value::Bool(network.contains(*address))),
        ("containsIP", [Value::String(text)]) => parse_ip(text)
            .map(|address| Value::Bool(network.contains(address)))
            .map_err(|_| Error::no_overload()),
        ("containsCIDR", [Value::Cidr(other)]) => Ok(Value::Bool(network.covers(other))),
        ("containsCIDR", [Value::String(text)]) => Cidr::parse(text)
            .map(|other| Value::Bool(network.covers(&other)))
            .map_err(|_| Error::no_overload()),
        _ => return None,
    })
}

fn url_method<'a>(url: &Url, function: &str) -> Option<Value<'a>> {
    Some(match function {
        "getScheme" => Value::text(url.scheme.as_str()),
        "getHost" => Value::text(url.host.as_str()),
        "getHostname" => Value::text(url.hostname()),
        "getPort" => Value::text(url.port()),
        "getEscapedPath" => Value::text(url.path.as_str()),
        _ => return None,
    })
}

fn query<'a>(url: &Url, budget: &Budget) -> EvalResult<'a> {
    let mut parameters: BTreeMap<String, Vec<Value<'a>>> = BTreeMap::new();
    for (name, value) in url.parameters() {
        budget.spend_steps(ITEM_STEPS + (name.len() + value.len()) as u64)?;
        parameters.entry(name).or_default().push(Value::text(value));
    }

    let mut entries = Entries::default();
    for (name, values) in parameters {
        entries.insert(Value::text(name), Value::list(values), budget)?;
    }
    Ok(Value::Map(Map::Built(entries.into())))
}
