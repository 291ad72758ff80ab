//! Estimates the cost and the result size of function calls.

use super::size::{SizeEstimate, ValuePath, scaled};
use super::{Estimator, LIST_COST, Operand, REGEX_COST, STRUCT_COST, TRAVERSAL_COST};
use crate::ast::{Expr, Literal, Node};
use crate::declarations::Cost;
use crate::dialect::Dialect;
use crate::types::Ty;

/// The size of an IP address in bytes.
const ADDRESS: SizeEstimate = SizeEstimate { min: 4, max: 16 };
/// The regular expression cost of the longest named format.
const FORMAT_PATTERN: f64 = 128.0 * REGEX_COST;
/// The maximum length of a format name.
const FORMAT_NAME: u64 = 64;

type Estimate = (u64, Option<SizeEstimate>);

impl<'a> Estimator<'a> {
    /// Returns the cost of a call including its arguments, and the size of its result. `costs` are the argument costs.
    pub(super) fn estimate_overload(
        &mut self,
        node: &Node,
        cost: Cost,
        target: Option<&Operand<'a>>,
        args: &[Operand<'a>],
        costs: &[u64],
    ) -> Estimate {
        if let (Cost::Conditional, [_, yes, no], [condition, if_true, if_false]) = (cost, args, costs) {
            let entry = self.entry(yes.node).zip(self.entry(no.node)).map(|(yes, no)| yes.union(no));
            self.record_sizes(node, None, entry);
            return (condition.saturating_add(*if_true.max(if_false)), Some(yes.size().union(no.size())));
        }

        let (call_cost, size) = match (cost, target, args) {
            (Cost::Concat | Cost::ConcatLists, _, [a, b]) => {
                let entry = self.entry(a.node).zip(self.entry(b.node)).map(|(a, b)| a.union(b));
                self.record_sizes(node, None, entry);
                let size = a.size().plus(b.size());
                (if cost == Cost::Concat { size.cost(TRAVERSAL_COST) } else { 1 }, Some(size))
            }
            (Cost::Includes, Some(target), _) if self.item(target).is_none() => (target.size().max, None),
            (Cost::Elements | Cost::Includes, Some(target), _) => (self.elements_cost(target), None),
            (Cost::GlobalMatches, _, [text, pattern]) if self.dialect >= Dialect::V0_29 => {
                (search_cost(text.size(), pattern.size()), None)
            }
            (Cost::UrlPart(times), Some(url), _) if self.dialect >= Dialect::V0_33 => {
                (1, Some(url.size().times(SizeEstimate { min: 1, max: times.into() })))
            }
            (Cost::Join, Some(target), _) => self.estimate_join(target, args.first()),
            (Cost::Equal, _, [a, b]) => (self.equality_cost(a, b), None),
            _ => estimate_from_sizes(cost, target, args),
        };
        (costs.iter().fold(call_cost, |sum, cost| sum.saturating_add(*cost)), size)
    }

    /// Returns the size of a list's items and whether they are strings or bytes, or `None` if it is not a list.
    fn item(&self, list: &Operand<'a>) -> Option<(SizeEstimate, bool)> {
        let kind = match self.type_of(list.node) {
            Ty::List(item) | Ty::Optional(item) => &**item,
            Ty::Map(types) => &types.0,
            _ => return None,
        };
        let path = list.path.as_ref().map(ValuePath::items);
        let size = path.and_then(|path| path.size(self.limits)).unwrap_or(SizeEstimate::UNKNOWN);
        Some((size, matches!(kind, Ty::String | Ty::Bytes)))
    }

    fn elements_cost(&self, target: &Operand<'a>) -> u64 {
        match self.item(target) {
            None => target.size().cost(TRAVERSAL_COST),
            Some((_, false)) => target.size().max,
            Some((item, true)) => target.size().max.saturating_mul(item.cost(TRAVERSAL_COST).saturating_add(1)),
        }
    }

    fn estimate_join(&self, target: &Operand<'a>, separator: Option<&Operand<'a>>) -> Estimate {
        let count = target.size();
        let mut size = self
            .item(target)
            .map_or(SizeEstimate::exactly(0), |(item, _)| count.times(item));
        if let Some(separator) = separator {
            let between = SizeEstimate {
                min: count.min.saturating_sub(1),
                max: count.max.saturating_sub(1),
            };
            size = size.plus(separator.size().times(between));
        }
        (size.cost(TRAVERSAL_COST), Some(size))
    }

    fn equality_cost(&self, a: &Operand<'a>, b: &Operand<'a>) -> u64 {
        match (self.type_of(a.node), self.type_of(b.node)) {
            (Ty::Library(kind), Ty::Library(other)) if kind == other => match *kind {
                "kubernetes.URL" => scaled(b.size.map_or(1, |size| size.max), TRAVERSAL_COST),
                "kubernetes.NamedFormat" => scaled(FORMAT_NAME, TRAVERSAL_COST),
                _ => 1,
            },
            _ => scaled(a.size().max.min(b.size().max), TRAVERSAL_COST),
        }
    }
}

/// Estimates the calls whose cost depends only on operand sizes.
fn estimate_from_sizes(cost: Cost, target: Option<&Operand<'_>>, args: &[Operand<'_>]) -> Estimate {
    let arg = |at: usize| args.get(at).map_or(SizeEstimate::UNKNOWN, Operand::size);
    // Functions without a target take the string as their first argument.
    let target = target.map_or_else(|| arg(0), Operand::size);

    // The cost of building a list of `size` items at `per_item` each.
    let list = |per_item: f64, size: SizeEstimate| (size.cost(per_item).saturating_add(1 + LIST_COST), Some(size));
    match cost {
        Cost::Fixed(cost) => (cost, None),
        Cost::Copy => (target.cost(TRAVERSAL_COST), Some(target)),
        Cost::Traverse(times) => (arg(0).cost(f64::from(times) * TRAVERSAL_COST), None),
        Cost::Format => (target.cost(TRAVERSAL_COST), None),
        Cost::ToBytes => {
            let size = SizeEstimate { max: arg(0).max.wrapping_mul(4), ..arg(0) };
            (arg(0).cost(TRAVERSAL_COST), Some(size))
        }
        Cost::ToString => (arg(0).cost(TRAVERSAL_COST), Some(SizeEstimate { min: arg(0).min / 4, ..arg(0) })),
        Cost::Quote => {
            let size = SizeEstimate {
                min: arg(0).min.wrapping_add(2),
                max: arg(0).max.wrapping_mul(2).wrapping_add(2),
            };
            (arg(0).cost(TRAVERSAL_COST), Some(size))
        }
        Cost::Affix => (arg(0).cost(TRAVERSAL_COST), None),
        Cost::InList => (arg(1).max, None),
        Cost::Contains => (target.cost(TRAVERSAL_COST).saturating_mul(arg(0).cost(TRAVERSAL_COST)), None),
        Cost::Matches => (search_cost(target, arg(0)), None),
        Cost::Find => (search_cost(target, arg(0)), Some(SizeEstimate { min: 0, max: target.max })),
        Cost::Replace => (target.cost(2.0 * TRAVERSAL_COST), Some(replaced_size(target, arg(0), arg(1)))),
        Cost::Split => {
            let limit = args.get(1).and_then(|limit| literal(limit.node));
            let max = limit.map_or(target.max, |limit| limit as u64);
            (target.cost(2.0 * TRAVERSAL_COST), Some(SizeEstimate { min: 0, max }))
        }
        // Logical operators cost only their operands.
        Cost::Logic => (0, None),
        Cost::Compare => (scaled(arg(0).max.min(arg(1).max), TRAVERSAL_COST), None),
        Cost::Slice => {
            let at = |index: usize, otherwise: u64| {
                args.get(index)
                    .and_then(|arg| literal(arg.node))
                    .map_or(otherwise, |at| at.max(0) as u64)
            };
            list(1.0, SizeEstimate::exactly(at(1, target.max).wrapping_sub(at(0, 0))))
        }
        Cost::Range => {
            let count = args.first().and_then(|count| literal(count.node));
            list(1.0, SizeEstimate::exactly(count.map_or(u64::MAX, |count| count.max(0) as u64)))
        }
        Cost::Reverse => list(1.0, target),
        Cost::Flatten => {
            let depth = args
                .first()
                .map_or(1, |depth| literal(depth.node).map_or(u64::MAX, |d| d.max(0) as u64));
            list(depth as f64, target)
        }
        Cost::Distinct => list(2.0, target.times(target)),
        Cost::Sort { strings } => list(sort_factor(strings), target.times(target)),
        Cost::SortByKeys { strings } => list(sort_factor(strings), arg(0).times(arg(0))),
        Cost::Sets(times) => (arg(0).times(arg(1)).cost(f64::from(times)).saturating_add(1), None),
        Cost::Within { network, text } => {
            let mut cost = ADDRESS.plus(ADDRESS).cost(TRAVERSAL_COST);
            if network {
                cost += ADDRESS.cost(TRAVERSAL_COST) + 1;
            }

            (
                if text {
                    arg(0).cost(TRAVERSAL_COST).saturating_add(cost)
                } else {
                    cost
                },
                None,
            )
        }
        Cost::Validate => (scaled(arg(0).cost(TRAVERSAL_COST), FORMAT_PATTERN), None),
        Cost::Selector => {
            let requirements = scaled(arg(0).cost(0.5), (LIST_COST + STRUCT_COST) as f64);
            (
                requirements
                    .saturating_add(arg(0).cost(TRAVERSAL_COST))
                    .saturating_add(LIST_COST),
                None,
            )
        }
        // The remaining costs depend on more than sizes.
        _ => (1, None),
    }
}

/// A pattern is tried at every position of the text.
fn search_cost(text: SizeEstimate, pattern: SizeEstimate) -> u64 {
    let steps = text.plus(SizeEstimate::exactly(1)).cost(TRAVERSAL_COST);
    steps.saturating_mul(pattern.cost(REGEX_COST))
}

fn sort_factor(strings: bool) -> f64 {
    if strings { 2.0 + TRAVERSAL_COST } else { 2.0 }
}

fn literal(node: &Node) -> Option<i64> {
    if let Expr::Literal(Literal::Int(value)) = node.expr {
        Some(value)
    } else {
        None
    }
}

/// Returns the size of a string after replacing every `old` with `new`.
fn replaced_size(text: SizeEstimate, old: SizeEstimate, new: SizeEstimate) -> SizeEstimate {
    // An empty string matches between all characters and at both ends.
    let (longest, kept) = if old.min == 0 {
        (text.max.saturating_add(1), text.max)
    } else if new.max <= old.min {
        (0, text.max)
    } else {
        ((text.max as f64 / old.min as f64).ceil() as u64, 0)
    };

    let (shortest, kept_least) = if old.max == 0 {
        (text.min.saturating_add(1), text.min)
    } else if old.max <= new.min {
        (0, text.min)
    } else {
        ((text.min as f64 / old.max as f64).ceil() as u64, 0)
    };
    SizeEstimate { min: shortest, max: longest }
        .times(new)
        .plus(SizeEstimate { min: kept_least, max: kept })
}
