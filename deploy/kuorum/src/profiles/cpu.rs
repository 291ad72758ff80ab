//! Counts the stacks that the sampler takes, in a fixed amount of memory.

use std::io;
use std::iter::successors;
use std::time::{Duration, Instant};

use kuorum_platform::Sampler;
use tokio_util::sync::CancellationToken;

use super::format::{Measure, Writer};
use super::symbols::{Symbols, call_before};

/// Samples per second of CPU time. It is prime, so that no periodic task is always met or missed.
const FREQUENCY: u64 = 101;
const PERIOD: Duration = Duration::from_micros(1_000_000 / FREQUENCY);

const SAMPLES: Measure = Measure { name: "samples", unit: "count" };
const CPU_TIME: Measure = Measure { name: "cpu", unit: "nanoseconds" };

/// Profiles the process for `duration`, or until the profile is `abandoned`.
pub fn profile(duration: Duration, abandoned: &CancellationToken) -> io::Result<Vec<u8>> {
    let mut tree = CallTree::new();
    let sampler = Sampler::start(PERIOD)?;
    let began = Instant::now();
    while began.elapsed() < duration && !abandoned.is_cancelled() {
        if let Some(mut stack) = sampler.receive()? {
            stack.iter_mut().skip(1).for_each(|address| *address = call_before(*address));
            tree.add(&stack);
        }
    }
    tree.nodes[ROOT].samples += sampler.stop();
    let duration = began.elapsed();

    let symbols = Symbols::of(tree.nodes.iter().map(|node| node.address).collect())?;
    let period = PERIOD.as_nanos() as i64;
    let mut writer = Writer::new([SAMPLES, CPU_TIME], period, duration, &symbols)?;
    for (stack, count) in tree.stacks() {
        writer.add_sample(&stack, [count, count * period])?;
    }
    writer.finish()
}

/// A node takes 24 bytes.
const NODES_MAX: usize = 65_536;
/// Beyond this many nodes, a new stack keeps only its innermost function.
const NODES_WITH_CALLERS_MAX: usize = NODES_MAX / 4 * 3;
/// The root stands for the empty stack. It is nobody's child or sibling, so its index also ends those lists.
const ROOT: usize = 0;

/// Stacks share the nodes of their common callers. Every sample is counted, so the total is right in a full tree too.
struct CallTree {
    nodes: Vec<Node>,
}

#[derive(Default)]
struct Node {
    address: usize,
    /// The samples whose innermost address is this one.
    samples: u32,
    parent: u32,
    first_child: u32,
    next_sibling: u32,
}

impl CallTree {
    fn new() -> Self {
        CallTree { nodes: vec![Node::default()] }
    }

    /// `stack` begins with the innermost function.
    fn add(&mut self, stack: &[usize]) {
        let node = self
            .insert(stack, NODES_WITH_CALLERS_MAX)
            .or_else(|| self.insert(stack.get(..1)?, NODES_MAX))
            .unwrap_or(ROOT);
        self.nodes[node].samples += 1;
    }

    /// Returns the node of a stack, unless it needs a new one and there are `nodes_max` already.
    fn insert(&mut self, stack: &[usize], nodes_max: usize) -> Option<usize> {
        let mut node = ROOT;
        for &address in stack.iter().rev() {
            node = match self.child(node, address) {
                Some(child) => child,
                None if self.nodes.len() < nodes_max => self.add_child(node, address),
                None => return None,
            };
        }
        Some(node)
    }

    fn child(&self, parent: usize, address: usize) -> Option<usize> {
        self.follow(self.nodes[parent].first_child as usize, |node| node.next_sibling)
            .find(|child| self.nodes[*child].address == address)
    }

    fn add_child(&mut self, parent: usize, address: usize) -> usize {
        let child = self.nodes.len();
        let next_sibling = std::mem::replace(&mut self.nodes[parent].first_child, child as u32);
        self.nodes.push(Node {
            address,
            parent: parent as u32,
            next_sibling,
            ..Node::default()
        });
        child
    }

    /// Returns each sampled stack with its count.
    fn stacks(&self) -> impl Iterator<Item = (Vec<usize>, i64)> {
        let sampled = self.nodes.iter().enumerate().filter(|(_, node)| node.samples > 0);
        sampled.map(|(index, node)| {
            let path = self.follow(index, |node| node.parent);
            (path.map(|index| self.nodes[index].address).collect(), node.samples.into())
        })
    }

    /// Returns `first`, and the nodes to which `link` leads from there, without the root.
    fn follow(&self, first: usize, link: fn(&Node) -> u32) -> impl Iterator<Item = usize> {
        successors(Some(first), move |index| Some(link(&self.nodes[*index]) as usize))
            .take_while(|index| *index != ROOT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stacks_share_their_callers() {
        let mut tree = CallTree::new();
        for stack in [&[3, 2, 1][..], &[4, 2, 1], &[3, 2, 1], &[2, 1], &[3]] {
            tree.add(stack);
        }

        let stacks: Vec<_> = tree.stacks().collect();
        assert_eq!(stacks, [(vec![2, 1], 1), (vec![3, 2, 1], 2), (vec![4, 2, 1], 1), (vec![3], 1)]);
        assert_eq!(tree.nodes.len(), 6);
    }

    #[test]
    fn a_full_tree_drops_callers_and_then_functions_but_counts_every_sample() {
        let mut tree = CallTree::new();
        let chain: Vec<usize> = (1..NODES_WITH_CALLERS_MAX).collect();
        tree.add(&chain);
        tree.add(&[7, 8]);
        tree.insert(&vec![9; NODES_MAX], NODES_MAX);
        tree.add(&[10, 8]);
        tree.add(&[7, 11]);
        tree.add(&chain);

        assert_eq!(tree.stacks().collect::<Vec<_>>(), [(vec![], 1), (chain, 2), (vec![7], 2)]);
        assert_eq!(tree.nodes.capacity() * size_of::<Node>(), 1536 << 10);
    }
}
