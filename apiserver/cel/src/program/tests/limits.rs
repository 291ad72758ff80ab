//! No expression takes unbounded time, memory or stack. Without the limits, these tests hang or crash.

use kuorum_schema::json;

use crate::check::{Scope, check};
use crate::{Activation, Budget, Dialect, Error, Program, Rule, Schema, SchemaLevel, Value};

fn evaluate(source: &str, object: &kuorum_schema::Value, schema: &Schema, units: u64) -> Result<Option<bool>, Error> {
    let program = Program::parse(source).unwrap_or_else(|reason| panic!("{source}: {reason}"));
    program
        .evaluate(&[("self", Value::from_json(object, schema))], &Budget::new(units), Dialect::V0_26)
        .map(|value| value.as_bool())
}

/// Returns an expression that applies `step` to `start` repeatedly, with the current value bound to `x`.
fn iterated(start: &str, step: &str, times: usize) -> String {
    format!("[dyn({start})]{}[0]", format!(".map(x, dyn({step}))").repeat(times))
}

#[test]
fn work_that_costs_nothing_in_cel_go_is_charged() {
    let object = json!({"l": vec![0; 50_000], "s": "a".repeat(50_000)});
    let shared = iterated("1", "[x, x]", 60);
    for source in [
        iterated("[1]", "x + x", 60),
        iterated("'a'", "x + x", 60),
        iterated("b'a'", "x + x", 60),
        iterated("'aa'", "x.replace('a', x)", 6),
        format!("{shared} == {shared}"),
        format!("{shared} in [{shared}]"),
        format!("{{{shared}: 1}}[{shared}]"),
        format!("{shared}.flatten(100)"),
        format!("{shared}.indexOf(1)"),
        format!("[{shared}, {shared}].distinct()"),
        format!("'%s'.format([{shared}])"),
        "self.l.exists_one(a, self.l.exists_one(b, false))".to_owned(),
        "self.l.filter(a, 1 in self.l)".to_owned(),
        "self.l.distinct()".to_owned(),
        "sets.intersects(self.l, self.l)".to_owned(),
        "self.l.slice(0, 500).map(a, '').join(self.s)".to_owned(),
        "matches(self.s, self.s)".to_owned(),
        format!("'a'.matches('({}){{1000}}' + '')", "a".repeat(100)),
        "cel.bind(u, url('/?' + self.s), self.l.slice(0, 500).all(a, u.getQuery() != {}))".to_owned(),
    ] {
        assert_eq!(evaluate(&source, &object, &Schema::dynamic(), 20_000), Err(Error::OverBudget), "{source}");
    }

    let error = evaluate(&format!("{{}}[{shared}]"), &object, &Schema::dynamic(), 20_000)
        .unwrap_err()
        .to_string();
    assert!(error.starts_with("no such key: [[[") && error.len() < 2000, "{error}");
}

#[test]
fn large_sets_and_maps_take_linear_work() {
    let list = |kind: &str, items| json!({"type": "array", "items": items, "x-kubernetes-list-type": kind, "x-kubernetes-list-map-keys": ["k"]});
    let int = json!({"type": "integer"});
    let schema = json!({"type": "object", "properties": {"set": list("set", int.clone()),
        "map": list("map", json!({"type": "object", "properties": {"k": int}}))}});
    let keys = || 0..10_000;
    let object = json!({"set": keys().collect::<Vec<_>>(), "map": keys().map(|k| json!({"k": k})).collect::<Vec<_>>()});
    let constants: Vec<String> = (0..300).map(|n| n.to_string()).collect();

    for source in [
        "self.set == self.set.reverse() && self.set + self.set == self.set".to_owned(),
        "self.map == self.map.reverse() && self.map + self.map == self.map".to_owned(),
        "cel.bind(m, self.set.transformMap(i, v, v), self.set.all(v, m[v] == v))".to_owned(),
        "self.set.all(a, self.set.exists(b, true))".to_owned(),
        format!("self.set.all(v, v % 10 in [{}])", constants.join(",")),
    ] {
        assert_eq!(
            evaluate(&source, &object, &Schema::from_openapi(&schema, SchemaLevel::Value).unwrap(), 200_000),
            Ok(Some(true)),
            "{source}"
        );
    }
}

#[test]
fn value_depth_is_limited() {
    let nested = |open: &str, close: &str| format!("{}x{}", open.repeat(100), close.repeat(100));
    for step in [nested("[", "]"), nested("{1: ", "}"), nested("optional.of(", ")"), nested("Object{a: ", "}")] {
        let result = evaluate(&iterated("1", &step, 50), &json!(null), &Schema::dynamic(), Budget::PER_CALL);
        assert_eq!(result, Err(Error::new("value exceeds the nesting limit: 256")));
    }
}

#[test]
fn types_that_double_are_rejected() {
    let names = || (0..60).map(|n| format!("v{n}"));
    let loops: String = names().map(|name| format!("[].all({name}, ")).collect();
    let equations: Vec<String> = names()
        .zip(names().skip(1))
        .map(|(a, b)| format!("{a} == {{{b}: {b}}}"))
        .collect();
    for source in ["[1]".to_owned() + &".map(x, {x: x})".repeat(60), loops + &equations.join(" && ") + &")".repeat(60)]
    {
        assert!(check(&source, &Scope::default()).unwrap_err().contains("too complex to check"), "{source}");
        Program::parse(&source).unwrap();
    }
}

#[test]
fn long_expressions_get_short_errors() {
    let copied = format!("optional.of('{}'){}", "a".repeat(90_000), ".optMap(x, x)".repeat(14));
    for source in ["é".repeat(90_000), "a in ".repeat(19_000) + "#", "a && ".repeat(19_000) + "a", copied] {
        let error = check(&source, &Scope::default()).unwrap_err();
        assert!(error.len() < 10_000, "{} bytes: {}", error.len(), &error[..100]);
    }
}

#[test]
fn device_selector_patterns_are_size_limited() {
    let check = |source: &str| crate::device_selector::check(source, Default::default());
    check(r"'a'.matches(r'^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\pL+$')").unwrap();
    for pattern in [format!("({}){{1000}}", "a".repeat(3400)), r"(?i)[a-\x{10FFFF}]".repeat(50)] {
        let error = check(&format!("'a'.matches(r'{pattern}')")).unwrap_err();
        assert!(error.contains("invalid matches argument"), "{error}");
    }
}

/// Runs on the test thread, which has half the stack of a front-end's threads.
#[test]
fn the_deepest_expressions_fit_the_stack() {
    let schema = Schema::from_openapi(&json!({"type": "boolean"}), SchemaLevel::Value).unwrap();
    let wide = format!("{}{}(", "false || ".repeat(7), "true && ".repeat(7));
    let forms = [
        ("(", ")"),
        ("[", "]"),
        ("{1: ", "}"),
        ("dyn(", ")"),
        ("!(", ")"),
        ("false ? self : ", ""),
        (wide.as_str(), ")"),
    ];

    let macros = [("[1].all(x, ", ")"), ("[1].map(x, true, ", ")"), ("optional.of(1).optMap(x, ", ")"), ("[0][", "]")];
    for (open, close) in forms.into_iter().chain(macros) {
        let source = |depth: usize, core: &str| format!("{}{core}{}", open.repeat(depth), close.repeat(depth));
        let depths: Vec<usize> = (0..300).collect();
        let deepest = depths.partition_point(|depth| Program::parse(&source(*depth, "variables.v")).is_ok()) - 1;
        assert!((50..=250).contains(&deepest), "{open}: {deepest}");
        let error = Program::parse(&source(deepest.min(80), "#")).unwrap_err();
        assert!(error.contains("Syntax error"), "{error}");
        let error = Rule::check(&source(deepest, "undeclared"), &schema, false, crate::Libraries::ALL).unwrap_err();
        assert!(error.contains("undeclared reference"), "{error}");
        assert!(
            open == "[0][" || Rule::check(&source(deepest, "self"), &schema, false, crate::Libraries::ALL).is_ok(),
            "{open}"
        );

        // A variable is evaluated on top of the expression that reads it.
        let variables = [("v".to_owned(), Program::parse(&source(deepest, "true")).unwrap())];
        let reader = Program::parse(&source(deepest / 3, "variables.v")).unwrap();
        let result = Activation::new(&[], &variables, &[], Budget::PER_CALL, Dialect::LATEST)
            .evaluate(&reader)
            .map(drop);
        assert_ne!(result, Err(Error::OverBudget), "{open}");
    }
}
