//! The virtual network of members, front-ends, load balancer and clients. Each host has an address. Where namespaces
//! are allowed, each also has its own network namespace on a bridge, with nftables rules that drop or redirect packets.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;

use anyhow::Result;

use super::lock;
use super::sandbox::{self, find_program, run_tool};

/// A virtual host, identified by the last octet of its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Host(pub u8);

/// The suite's own host, which runs the clients and the delay relays.
pub const SUITE: Host = Host(1);
/// The load balancer's host.
pub const LOAD_BALANCER: Host = Host(2);

/// A packet filter rule that injects a network fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Drops all packets from `from` to `to`.
    Cut {
        /// The sender.
        from: Host,
        /// The receiver.
        to: Host,
    },
    /// Drops a percentage of a host's incoming packets.
    Lose {
        /// The receiver.
        host: Host,
        /// 1–99
        percent: u8,
    },
    /// Redirects new connections from one host to another's port to a port of the suite, and resets existing ones.
    Redirect {
        /// The connecting host.
        from: Host,
        /// The original destination host.
        to: Host,
        /// The original destination port.
        port: u16,
        /// The relay's port on the suite's host.
        relay: u16,
    },
}

impl Rule {
    /// Returns the host whose packet filter holds the rule.
    fn filter_host(self) -> Host {
        match self {
            Self::Cut { to, .. } => to,
            Self::Lose { host, .. } => host,
            Self::Redirect { from, .. } => from,
        }
    }
}

/// The virtual network and its active rules.
pub struct Network {
    prefix: String,
    is_isolated: bool,
    rules: Mutex<Vec<Rule>>,
}

impl Network {
    /// Creates namespaces on a bridge, or falls back to loopback addresses outside the sandbox.
    ///
    /// # Errors
    /// If the namespaces or links cannot be created.
    pub fn new(hosts: &[Host]) -> Result<Self> {
        let is_isolated = sandbox::is_inside();
        // The sandbox has no route to the outside, so any address range is safe there.
        let prefix = if is_isolated {
            "10.77.0".to_owned()
        } else {
            format!("127.{}.7", 10 + std::process::id() % 200)
        };
        let network = Self { prefix, is_isolated, rules: Mutex::default() };
        if is_isolated {
            network.build(hosts)?;
        }
        Ok(network)
    }

    fn build(&self, hosts: &[Host]) -> Result<()> {
        let ip = |line: &str| {
            let arguments: Vec<&str> = ["ip"].into_iter().chain(line.split(' ')).collect();
            run_tool(&arguments, None).map(drop)
        };
        ip("link set lo up")?;
        ip("link add torture type bridge")?;
        ip(&format!("addr add {}/24 dev torture", self.address(SUITE)))?;
        ip("link set torture up")?;

        for host in hosts {
            let name = namespace_name(*host);
            ip(&format!("netns add {name}"))?;
            ip(&format!("link add {name} type veth peer name eth0 netns {name}"))?;
            ip(&format!("link set {name} master torture up"))?;
            ip(&format!("-n {name} addr add {}/24 dev eth0", self.address(*host)))?;
            ip(&format!("-n {name} link set eth0 up"))?;
            ip(&format!("-n {name} link set lo up"))?;
        }
        Ok(())
    }

    /// Returns whether network faults can be injected.
    pub fn is_isolated(&self) -> bool {
        self.is_isolated
    }

    /// A host's address.
    pub fn address(&self, host: Host) -> String {
        format!("{}.{}", self.prefix, host.0)
    }

    /// Builds a command that runs on `host`. The child's PID is that of `program` itself.
    pub fn command(&self, host: Host, program: &Path) -> Command {
        match find_program("ip") {
            Some(ip) if self.is_isolated && host != SUITE => {
                let mut command = Command::new(ip);
                command.args(["netns", "exec", &namespace_name(host)]).arg(program);
                command
            }
            _ => Command::new(program),
        }
    }

    /// Adds rules to the active ones.
    ///
    /// # Errors
    /// If `nft` fails.
    pub fn add_rules(&self, new: &[Rule]) -> Result<()> {
        self.change(new, |rules| rules.extend(new))
    }

    /// Removes one instance of each rule, because another fault may have added the same rule.
    ///
    /// # Errors
    /// If `nft` fails.
    pub fn remove_rules(&self, old: &[Rule]) -> Result<()> {
        self.change(old, |rules| {
            for rule in old {
                if let Some(index) = rules.iter().position(|other| other == rule) {
                    rules.remove(index);
                }
            }
        })
    }

    fn change(&self, touched: &[Rule], change: impl FnOnce(&mut Vec<Rule>)) -> Result<()> {
        let mut rules = lock(&self.rules);
        change(&mut rules);
        let hosts: BTreeSet<Host> = touched.iter().map(|rule| rule.filter_host()).collect();
        for host in hosts {
            let here: Vec<Rule> = rules.iter().copied().filter(|rule| rule.filter_host() == host).collect();
            run_tool(
                &["ip", "netns", "exec", &namespace_name(host), "nft", "-f", "-"],
                Some(&self.render_ruleset(&here)),
            )?;
        }
        Ok(())
    }

    /// Renders an nftables script that replaces a host's whole ruleset.
    fn render_ruleset(&self, rules: &[Rule]) -> String {
        let mut input = String::new();
        let mut output = String::new();
        let mut nat = String::new();

        for rule in rules {
            // Writing to a string cannot fail.
            let _ = match *rule {
                Rule::Cut { from, .. } => writeln!(input, "ip saddr {} drop", self.address(from)),
                Rule::Lose { percent, .. } => writeln!(input, "numgen random mod 100 < {percent} drop"),
                Rule::Redirect { to, port, relay, .. } => {
                    let to = self.address(to);
                    let suite = self.address(SUITE);
                    let _ = writeln!(nat, "ip daddr {to} tcp dport {port} dnat to {suite}:{relay}");
                    // Packets that still carry the original address belong to connections from before the redirect.
                    writeln!(output, "ip daddr {to} tcp dport {port} reject with tcp reset")
                }
            };
        }

        let mut text = "flush ruleset\n".to_owned();
        for (table, chain, rules) in [
            ("ip fault_input", "filter hook input priority 0", input),
            ("ip fault_output", "filter hook output priority 0", output),
            ("ip fault_nat", "nat hook output priority -100", nat),
        ] {
            if !rules.is_empty() {
                let _ = writeln!(text, "table {table} {{ chain fault {{ type {chain};\n{rules}}}\n}}");
            }
        }
        text
    }
}

/// Returns the name of a host's namespace and of the bridge end of its veth pair.
fn namespace_name(host: Host) -> String {
    format!("h{}", host.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ruleset_contains_all_rules_of_a_host() {
        let network = Network {
            prefix: "10.0.0".to_owned(),
            is_isolated: true,
            rules: Mutex::default(),
        };
        let rules = [
            Rule::Cut { from: Host(4), to: Host(5) },
            Rule::Lose { host: Host(5), percent: 20 },
            Rule::Redirect { from: Host(5), to: Host(6), port: 2380, relay: 7001 },
        ];

        let expected = "flush ruleset
table ip fault_input { chain fault { type filter hook input priority 0;
ip saddr 10.0.0.4 drop
numgen random mod 100 < 20 drop
}
}
table ip fault_output { chain fault { type filter hook output priority 0;
ip daddr 10.0.0.6 tcp dport 2380 reject with tcp reset
}
}
table ip fault_nat { chain fault { type nat hook output priority -100;
ip daddr 10.0.0.6 tcp dport 2380 dnat to 10.0.0.1:7001
}
}
";
        assert_eq!(network.render_ruleset(&rules), expected);
        assert_eq!(network.render_ruleset(&[]), "flush ruleset\n");
    }
}
