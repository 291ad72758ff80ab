//! Tests of the parser and its error messages.

use std::assert_matches;

use super::*;
use crate::ast::{Expr, Literal};

fn root(source: &str) -> Expr {
    parse(source, Extensions::None, Dialect::LATEST)
        .unwrap_or_else(|reason| panic!("{source}: {reason}"))
        .root
        .expr
}

#[test]
fn literals_parse_to_their_values() {
    let text = |text: &str| Literal::String(text.to_owned());
    for (source, literal) in [
        ("1", Literal::Int(1)),
        ("-9223372036854775808", Literal::Int(i64::MIN)),
        ("0x1F", Literal::Int(31)),
        ("-0x10", Literal::Int(-16)),
        ("12u", Literal::Uint(12)),
        ("0xFu", Literal::Uint(15)),
        ("1.5e3", Literal::Double(1500.0)),
        (".5", Literal::Double(0.5)),
        ("- 2.5", Literal::Double(-2.5)),
        ("null", Literal::Null),
        (r"'it\'s'", text("it's")),
        (r#""a\n\u00e9\x41\101\\""#, text("a\né\u{41}A\\")),
        (r"r'a\n'", text(r"a\n")),
        ("'''two\nlines'''", text("two\nlines")),
        (r"b'\xff\101'", Literal::Bytes(vec![255, 65])),
        (r"br'\x'", Literal::Bytes(br"\x".to_vec())),
    ] {
        let Expr::Literal(actual) = root(source) else { panic!("{source}") };
        assert_eq!(actual, literal, "{source}");
    }
}

#[test]
fn operator_precedence() {
    for (source, function) in [
        ("1 + 2 * 3", "_+_"),
        ("1 * 2 + 3", "_+_"),
        ("1 - 2 - 3", "_-_"),
        ("1 + 2 == 3 && true", "_&&_"),
        ("a && b || c", "_||_"),
        ("a ? b : c ? d : e", "_?_:_"),
        ("!a.b", "!_"),
        ("!-1", "!_"),
        ("[,] + {,}", "_+_"),
        ("-a + b", "_+_"),
        ("a in b", "@in"),
        ("a.?b[?0]", "_[?_]"),
        ("sets.contains(a, b)", "sets.contains"),
        ("a.contains(b) // a trailing comment", "contains"),
    ] {
        let Expr::Call(call) = root(source) else { panic!("{source}") };
        assert_eq!(call.function, function, "{source}");
    }

    // A double negation cancels out.
    assert_matches!(root("!!a"), Expr::Ident(_));
    assert_matches!(root("google.protobuf.Timestamp"), Expr::Ident(_));
}

#[test]
fn errors_point_at_the_source() {
    for (source, expected) in [
        ("1 +", "ERROR: <input>:1:4: Syntax error: mismatched input '<EOF>' expecting"),
        ("a.\n1", r"ERROR: <input>:2:1: Syntax error: no viable alternative at input '.\n1'"),
        ("", "ERROR: <input>:1:0: Syntax error"),
        ("as == 1", "ERROR: <input>:1:1: reserved identifier: as\n | as == 1\n | ^"),
        ("a.all(b.c, true)", "ERROR: <input>:1:8: argument must be a simple name"),
        ("a.map(1, true)", "ERROR: <input>:1:7: argument is not an identifier"),
        ("a.all(b, b, true)", "ERROR: <input>:1:10: duplicate variable name: b"),
        ("'ä' ==\n\thas(a)", "ERROR: <input>:2:6: invalid argument to has() macro\n |  has(a)\n | .....^"),
        ("99999999999999999999", "ERROR: <input>:1:1: invalid int literal"),
        ("é", "ERROR: <input>:1:1: Syntax error: token recognition error at: 'é'"),
    ] {
        let actual = parse(source, Extensions::None, Dialect::LATEST).err().unwrap_or_default();
        assert!(actual.starts_with(expected), "{source}: {actual}");
    }
}

/// Each line of the file has an expression and the errors of kube-apiserver 1.34.3, abbreviated as below.
#[test]
fn syntax_errors_are_those_of_cel_go() {
    const LITERALS: &str = "'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER";
    let mut differences = Vec::new();
    for line in include_str!("syntax_errors.tsv").lines() {
        let (source, expected) = line.split_once('\t').unwrap();
        let errors = parse(source, Extensions::None, Dialect::V0_26).err().unwrap_or_default();
        let errors: Vec<_> = errors
            .lines()
            .filter_map(|line| line.strip_prefix("ERROR: <input>:1:"))
            .collect();
        let actual = errors.join("\t").replace("Syntax error: ", "").replace(LITERALS, "…");
        if actual != expected {
            differences.push(format!("{source}\n  expected {expected}\n  actual   {actual}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn excessive_nesting_is_rejected() {
    let deep = |open: &str, close: &str| open.repeat(5000) + "a" + &close.repeat(5000);
    let chain = |link: &str| "a".to_owned() + &link.repeat(5000);
    let doubled = "a".to_owned() + &".optMap(b, b)".repeat(200);
    for source in [deep("(", ")"), deep("[", "]"), deep("!(", ")"), chain(".a"), chain("[0]"), chain("+a"), doubled] {
        let reason = parse(&source, Extensions::None, Dialect::LATEST).map(drop).unwrap_err();
        let names_limit = reason.contains("limit") || reason.contains("expression has more than");
        assert!(names_limit, "{reason:.200}");
    }

    // These long expressions yield shallow trees.
    parse(&chain(" && a"), Extensions::None, Dialect::LATEST).map(drop).unwrap();
    parse(&("!".repeat(5000) + "a"), Extensions::None, Dialect::LATEST)
        .map(drop)
        .unwrap();
}

#[test]
fn malformed_input_never_panics() {
    for source in [
        "",
        "'",
        "\\",
        "((((((((((",
        "a.b.c.d[",
        "x?.y",
        "[?a]",
        "{1:2}[1]",
        "-",
        "é.f('",
        "a{",
        "a{b",
        "a{?b:1}",
        "0x",
        "1e",
    ] {
        let _ = parse(source, Extensions::Mutations, Dialect::LATEST);
    }
}
