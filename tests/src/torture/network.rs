//! The network between members, front-ends, balancer and clients: each has an address; where namespaces are allowed,
//! each has one of its own on a bridge, with packet filters that cut, lose and detour.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use anyhow::Result;

use super::sandbox::{self, find, tool};

/// A machine of the network: the last number of its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Host(pub u8);

/// Where the suite is: its clients, and the relay that delays.
pub const SUITE: Host = Host(1);
/// Where the balancer is.
pub const BALANCER: Host = Host(2);

/// Something that is wrong with the network while it is in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// What `from` sends does not reach `to`.
    Cut {
        /// The sender.
        from: Host,
        /// Who does not hear it.
        to: Host,
    },
    /// Of what a host gets, this many packets in a hundred are lost.
    Lose {
        /// Who hears badly.
        host: Host,
        /// 1–99
        percent: u8,
    },
    /// New connections from one host to a port of another go to a port of the suite; older ones are reset.
    Detour {
        /// Who connects.
        from: Host,
        /// Whom it means.
        to: Host,
        /// The port that it means.
        port: u16,
        /// Where it gets.
        relay: u16,
    },
}

impl Rule {
    /// The host whose packet filter has the rule.
    fn at(self) -> Host {
        match self {
            Self::Cut { to, .. } => to,
            Self::Lose { host, .. } => host,
            Self::Detour { from, .. } => from,
        }
    }
}

/// The network.
pub struct Network {
    prefix: String,
    is_isolated: bool,
    rules: Mutex<Vec<Rule>>,
}

impl Network {
    /// A network of namespaces on a bridge, or addresses of the loopback interface where that is not allowed.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn new(hosts: &[Host]) -> Result<Self> {
        let is_isolated = sandbox::is_inside();
        // Nothing outside can be reached from inside, so any addresses will do there.
        let prefix =
            if is_isolated { "10.77.0".to_owned() } else { format!("127.{}.7", 10 + std::process::id() % 200) };
        let network = Self { prefix, is_isolated, rules: Mutex::default() };
        if is_isolated {
            network.build(hosts)?;
        }
        Ok(network)
    }

    fn build(&self, hosts: &[Host]) -> Result<()> {
        let ip = |line: &str| {
            let arguments: Vec<&str> = ["ip"].into_iter().chain(line.split(' ')).collect();
            tool(&arguments, None).map(drop)
        };
        ip("link set lo up")?;
        ip("link add torture type bridge")?;
        ip(&format!("addr add {}/24 dev torture", self.address(SUITE)))?;
        ip("link set torture up")?;
        for host in hosts {
            let name = name(*host);
            ip(&format!("netns add {name}"))?;
            ip(&format!("link add {name} type veth peer name eth0 netns {name}"))?;
            ip(&format!("link set {name} master torture up"))?;
            ip(&format!("-n {name} addr add {}/24 dev eth0", self.address(*host)))?;
            ip(&format!("-n {name} link set eth0 up"))?;
            ip(&format!("-n {name} link set lo up"))?;
        }
        Ok(())
    }

    /// Whether the network can be hurt.
    pub fn is_isolated(&self) -> bool {
        self.is_isolated
    }

    /// A host's address.
    pub fn address(&self, host: Host) -> String {
        format!("{}.{}", self.prefix, host.0)
    }

    /// A command that runs on a host; the process gets the id of the program itself.
    pub fn command(&self, host: Host, program: &Path) -> Command {
        match find("ip") {
            Some(ip) if self.is_isolated && host != SUITE => {
                let mut command = Command::new(ip);
                command.args(["netns", "exec", &name(host)]).arg(program);
                command
            }
            _ => Command::new(program),
        }
    }

    /// Puts rules in force, on top of those that are.
    ///
    /// # Errors
    /// The packet filter refuses.
    pub fn hurt(&self, new: &[Rule]) -> Result<()> {
        self.change(new, |rules| rules.extend(new))
    }

    /// Takes rules back, each once: another fault may have the same.
    ///
    /// # Errors
    /// The packet filter refuses.
    pub fn heal(&self, old: &[Rule]) -> Result<()> {
        self.change(old, |rules| {
            for rule in old {
                if let Some(index) = rules.iter().position(|other| other == rule) {
                    rules.remove(index);
                }
            }
        })
    }

    fn change(&self, touched: &[Rule], change: impl FnOnce(&mut Vec<Rule>)) -> Result<()> {
        let mut rules = self.rules.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut rules);
        let hosts: BTreeSet<Host> = touched.iter().map(|rule| rule.at()).collect();
        for host in hosts {
            let here: Vec<Rule> = rules.iter().copied().filter(|rule| rule.at() == host).collect();
            tool(&["ip", "netns", "exec", &name(host), "nft", "-f", "-"], Some(&self.filter(&here)))?;
        }
        Ok(())
    }

    /// A whole packet filter, in place of the one that is there.
    fn filter(&self, rules: &[Rule]) -> String {
        let (mut input, mut output, mut nat) = (String::new(), String::new(), String::new());
        for rule in rules {
            // Writing to a string cannot fail.
            let _ = match *rule {
                Rule::Cut { from, .. } => writeln!(input, "ip saddr {} drop", self.address(from)),
                Rule::Lose { percent, .. } => writeln!(input, "numgen random mod 100 < {percent} drop"),
                Rule::Detour { to, port, relay, .. } => {
                    let (to, suite) = (self.address(to), self.address(SUITE));
                    let _ = writeln!(nat, "ip daddr {to} tcp dport {port} dnat to {suite}:{relay}");
                    // What still has this address was connected before.
                    writeln!(output, "ip daddr {to} tcp dport {port} reject with tcp reset")
                }
            };
        }
        let mut text = "flush ruleset\n".to_owned();
        for (table, chain, rules) in [
            ("ip hurt_input", "filter hook input priority 0", input),
            ("ip hurt_output", "filter hook output priority 0", output),
            ("ip hurt_nat", "nat hook output priority -100", nat),
        ] {
            if !rules.is_empty() {
                let _ = writeln!(text, "table {table} {{ chain hurt {{ type {chain};\n{rules}}}\n}}");
            }
        }
        text
    }
}

/// A host's namespace, and the bridge's end of its cable.
fn name(host: Host) -> String {
    format!("h{}", host.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_hold_all_rules_of_a_host() {
        let network = Network { prefix: "10.0.0".to_owned(), is_isolated: true, rules: Mutex::default() };
        let rules = [
            Rule::Cut { from: Host(4), to: Host(5) },
            Rule::Lose { host: Host(5), percent: 20 },
            Rule::Detour { from: Host(5), to: Host(6), port: 2380, relay: 7001 },
        ];
        let expected = "flush ruleset
table ip hurt_input { chain hurt { type filter hook input priority 0;
ip saddr 10.0.0.4 drop
numgen random mod 100 < 20 drop
}
}
table ip hurt_output { chain hurt { type filter hook output priority 0;
ip daddr 10.0.0.6 tcp dport 2380 reject with tcp reset
}
}
table ip hurt_nat { chain hurt { type nat hook output priority -100;
ip daddr 10.0.0.6 tcp dport 2380 dnat to 10.0.0.1:7001
}
}
";
        assert_eq!(network.filter(&rules), expected);
        assert_eq!(network.filter(&[]), "flush ruleset\n");
    }
}
