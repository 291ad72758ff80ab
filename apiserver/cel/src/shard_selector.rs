//! The parser of shard selectors: calls of `shardRange` that are joined by `||`. They have CEL's syntax, but are never
//! evaluated. Upstream: `k8s.io/apiserver/pkg/sharding`.

use kuorum_schema::patch::gofmt::quote;
use kuorum_schema::selector::shard::{HashRange, ShardKey, ShardSelector};

use crate::ast::{Expr, Literal, Node, operators};
use crate::declarations::Extensions;
use crate::dialect::Dialect;

/// The end of the last shard, and the only bound with 17 digits.
const END: &str = "0x10000000000000000";

/// Parses a selector.
///
/// # Errors
/// The first problem, in upstream's words.
pub fn parse(text: &str) -> Result<ShardSelector, String> {
    let text = text.trim();
    if text.is_empty() {
        return Err("empty shard selector is not allowed; omit the parameter for unfiltered lists".to_owned());
    }

    let parsed = crate::parse::parse(text, Extensions::None, Dialect::LATEST)
        .map_err(|errors| format!("CEL parse error: {}", first_message(&errors)))?;
    let mut terms = Vec::new();
    let mut unread = vec![&parsed.root];
    while let Some(node) = unread.pop() {
        let Expr::Call(call) = &node.expr else {
            let kind = kind_number(node);
            return Err(format!("unexpected expression kind {kind}; expected shardRange() call or || operator"));
        };
        match call.function.as_str() {
            operators::OR => unread.extend(call.args.iter().rev()),
            "shardRange" => terms.push(term(&call.args)?),
            other => {
                return Err(format!("unsupported function {}; only shardRange() and || are allowed", quote(other)));
            }
        }
    }

    let (keys, ranges): (Vec<ShardKey>, _) = terms.into_iter().unzip();
    let key = keys.first().copied().unwrap_or(ShardKey::Uid);
    if let Some(other) = keys.iter().find(|other| **other != key) {
        return Err(format!("all shard ranges must use the same field, got {:?} and {:?}", key.path(), other.path()));
    }
    Ok(ShardSelector { key, ranges })
}

/// Removes the position and the source line from the first of the parser's errors.
fn first_message(errors: &str) -> &str {
    let line = errors.lines().next().unwrap_or_default();
    line.splitn(3, ": ").last().unwrap_or_default()
}

fn term(arguments: &[Node]) -> Result<(ShardKey, HashRange), String> {
    let [field, start, end] = arguments else {
        return Err(format!("shardRange() requires exactly 3 arguments, got {}", arguments.len()));
    };

    let path = field.qualified_name().ok_or_else(|| {
        let kind = kind_number(field);
        format!(
            "shardRange() first argument: expected field path (e.g. object.metadata.uid), got expression kind {kind}"
        )
    })?;
    let key = ShardKey::ALL.into_iter().find(|key| key.path() == path).ok_or_else(|| {
        format!("unsupported field path {}; supported: {}", quote(&path), ShardKey::ALL.map(ShardKey::path).join(", "))
    })?;

    let (start, end) = (bound(start, "hexStart")?, bound(end, "hexEnd")?);
    if start >= end {
        return Err(format!("shard range start 0x{start:016x} must be less than end 0x{end:016x}"));
    }
    // No bound exceeds 2^64, so both fit.
    Ok((key, HashRange { first: start as u64, last: (end - 1) as u64 }))
}

/// Reads `0x` and 16 lower-case digits, or [`END`].
fn bound(node: &Node, name: &str) -> Result<u128, String> {
    let text = match &node.expr {
        Expr::Literal(Literal::String(text)) => text,
        Expr::Literal(other) => return Err(format!("{name} must be a string literal, got {}", go_type(other))),
        _ => {
            let kind = kind_number(node);
            return Err(format!("{name} must be a string literal (e.g. '0xff'), got expression kind {kind}"));
        }
    };

    let quoted = quote(text);
    let digits = text
        .strip_prefix("0x")
        .ok_or_else(|| format!("{name} must have '0x' prefix, got {quoted}"))?;
    let invalid = digits.chars().find(|digit| !matches!(digit, '0'..='9' | 'a'..='f'));
    match (digits.len(), invalid) {
        (0, _) => Err(format!("{name}: hex value is required after '0x'")),
        (length @ 18.., _) => Err(format!("{name}: hex value too long ({length} chars, max 17): {}", quote(digits))),
        (_, Some(digit)) => Err(format!("{name}: invalid hex character {} in {quoted}", quote(&digit.to_string()))),
        (17, None) if text != END => Err(format!("{name}: 17-digit hex value must be '{END}' (2^64), got {quoted}")),
        (..=15, None) => Err(format!(
            "{name} must be a 0x-prefixed 16-digit hex value, got {quoted} (did you mean \"0x{digits:0>16}\"?)"
        )),
        _ => u128::from_str_radix(digits, 16).map_err(|error| error.to_string()),
    }
}

/// Returns cel-go's `ExprKind`.
fn kind_number(node: &Node) -> u8 {
    match node.expr {
        Expr::Call(_) => 1,
        Expr::Comprehension(_) => 2,
        Expr::Ident(_) => 3,
        Expr::List(_) => 4,
        Expr::Literal(_) => 5,
        Expr::Map(_) => 6,
        Expr::Select(_) => 7,
        Expr::Struct(_) => 8,
    }
}

fn go_type(literal: &Literal) -> &'static str {
    match literal {
        Literal::Null => "structpb.NullValue",
        Literal::Bool(_) => "bool",
        Literal::Int(_) => "int64",
        Literal::Uint(_) => "uint64",
        Literal::Double(_) => "float64",
        Literal::String(_) => "string",
        Literal::Bytes(_) => "[]uint8",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOW: &str = "shardRange(object.metadata.uid, '0x0000000000000000', '0x8000000000000000')";
    const HIGH: &str = "shardRange(object.metadata.uid, '0x8000000000000000', '0x10000000000000000')";

    #[test]
    fn a_selector_is_printed_in_its_order_and_in_one_style() {
        let written = format!(" ({HIGH})||\n{} || {HIGH} ", LOW.replace('\'', "\"").replace(' ', ""));
        assert_eq!(parse(&written).unwrap().to_string(), format!("{HIGH} || {LOW} || {HIGH}"));
    }

    #[test]
    fn a_selector_may_have_a_thousand_ranges() {
        assert_eq!(parse(&vec![LOW; 1000].join("||")).unwrap().ranges.len(), 1000);
    }

    #[test]
    fn each_mistake_is_named() {
        let with = |old: &str, new: &str| LOW.replacen(old, new, 1);
        let start = |new: &str| with("'0x0000000000000000'", new);
        for (text, expected) in [
            (" ".to_owned(), "empty shard selector"),
            (with(")", ""), "CEL parse error: Syntax error: "),
            ("true".to_owned(), "unexpected expression kind 5;"),
            (format!("{LOW} && {HIGH}"), "unsupported function \"_&&_\""),
            (with("object.metadata.uid, ", ""), "requires exactly 3 arguments, got 2"),
            (with("object.metadata.uid", "'uid'"), "expected field path"),
            (with("uid", "name"), "unsupported field path \"object.metadata.name\""),
            (format!("{LOW} || {}", with("uid", "namespace")), "must use the same field"),
            (start("0"), "hexStart must be a string literal, got int64"),
            (start("a"), "got expression kind 3"),
            (start("'00'"), "must have '0x' prefix"),
            (start("'0x'"), "is required after"),
            (start("'0xf'"), "(did you mean \"0x000000000000000f\"?)"),
            (start("'0xF'"), "invalid hex character \"F\""),
            (start("'0x10000000000000001'"), "17-digit hex value must be"),
            (start("'0x100000000000000000'"), "too long (18 chars"),
            (start("'0x8000000000000000'"), "must be less than end"),
            (start("'0x10000000000000000'"), "start 0x10000000000000000 must be less"),
        ] {
            let error = parse(&text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
