//! Checks evaluation results against those of cel-go and the Kubernetes libraries.

use kuorum_schema::json;

use super::*;
use crate::schema::{Schema, SchemaLevel};

mod dialects;
mod limits;
mod recorded_costs;

use recorded_costs::RECORDED_COSTS;

fn evaluate_to_string(source: &str, object: &kuorum_schema::Value, schema: Option<&Schema>) -> String {
    let program = Program::parse(source).unwrap_or_else(|reason| panic!("{source}: {reason}"));
    let value = schema.map_or_else(|| Value::dynamic(object), |schema| Value::from_json(object, schema));
    let budget = Budget::new(1_000_000);
    match program.evaluate(&[("self", value)], &budget, Dialect::V0_26) {
        Ok(value) => crate::functions::format_value(&value),
        Err(error) => format!("error: {error}"),
    }
}

#[test]
fn core_language() {
    let object = json!({"a": 1, "l": ["x", "yy"], "m": {"k": 2.5}, "n": null});
    for (source, value) in [
        ("1 + 2 * 3 - 4 / 2 % 3", "5"),
        ("'a' + 'b' == 'ab' && !(1 > 2)", "true"),
        ("self.a == 1 ? 'one' : 'other'", "one"),
        ("self.l.all(x, size(x) > 0) && self.l.exists(x, x == 'yy')", "true"),
        ("self.l.exists_one(x, x.startsWith('y'))", "true"),
        ("self.l.map(x, x + '!')", "[x!, yy!]"),
        ("self.l.filter(x, x != 'x')[0]", "yy"),
        ("self.m.k > 2", "true"),
        ("has(self.zz) || has(self.a)", "true"),
        ("self.zz", "error: no such key: zz"),
        ("self.zz == 1 || true", "true"),
        ("[0, 2].exists(x, 4 / x == 2)", "true"),
        ("[0, 4].exists(x, 4 / x == 2)", "error: division by zero"),
        ("self.l[5]", "error: index out of bounds: 5"),
        ("9223372036854775807 + 1", "error: integer overflow"),
        ("1 + 'a'", "error: no such overload"),
        ("self.?zz.orValue('none')", "none"),
        ("self.?m.k.hasValue()", "true"),
        ("optional.none().hasValue()", "false"),
        ("'a' in self.l || 'a' in self", "true"),
        ("type(self.a) == int && type('') == string", "true"),
        ("{'a': 1, 'b': 2}.b", "2"),
        ("cel.bind(x, 5, x * x)", "25"),
        ("self.l.all(i, v, i < 2 && v != '')", "true"),
        ("[1, 2, 3].transformList(i, v, v > 1, i * v)", "[2, 6]"),
        ("1u + 2u", "3"),
        ("self.l.orValue([])", "[x, yy]"),
        ("{'a': 1, 'a': 2}.a", "2"),
        ("self.l[0] > 1.5", "error: no such overload"),
        ("0.0 / 0.0 < 1.0", "error: NaN values cannot be ordered"),
        ("has(self.l.name)", "error: unsupported index type 'string' in list"),
        ("1 == 1.0 && 1u == 1", "true"),
        ("b'ab' == b'ab'", "true"),
        ("self.a == 1 ? has(self.m) : !has(self.m)", "true"),
        ("self.a == 2 ? true : has(self.zz)", "false"),
        ("[?dyn(1)]", "error: cannot initialize optional list element from non-optional value 1"),
        ("{?'a': dyn(1)}", "error: cannot initialize optional entry 'a' from non-optional value 1"),
        ("{'a': 1, ?'a': optional.none()}", "{}"),
        ("self.l[?'a']", "error: unsupported index type 'string' in list"),
        ("self.l[0.5]", "error: unsupported index value 0.5 in list"),
        ("self.l[?-1]", "optional.none()"),
        ("self.n['a']", "error: no such key: a"),
        ("lists.range(20).transformMap(i, v, v)[dyn(17.0)]", "17"),
    ] {
        assert_eq!(evaluate_to_string(source, &object, None), value, "{source}");
    }
}

#[test]
fn library_functions() {
    let none = json!({});
    for (source, value) in [
        ("'a,b,c'.split(',').join('-')", "a-b-c"),
        ("'abc'.substring(1, 2) + 'ABC'.lowerAscii() + 'hello'.charAt(1)", "babce"),
        ("'hello'.indexOf('l') + 'hello'.lastIndexOf('l')", "5"),
        ("'%s is %d (%.2f) %x'.format(['x', 5, 1.5, 255])", "x is 5 (1.50) ff"),
        ("'a1b22'.findAll('[0-9]+')", "[1, 22]"),
        ("'abc'.matches('^a.c$')", "true"),
        (r"'Zürich 1'.matches(r'^[\p{L}\p{N} ]{1,256}$')", "true"),
        (r"'1 Zürich'.find(r'\pL{1,1000}') == 'Zürich'", "true"),
        (r"'ä1bc'.findAll(r'\pL{1,1000}') == ['ä', 'bc']", "true"),
        (
            "[[1, 2].includes(2), [1].includes(3), 'ab'.includes('ab'), 'ab'.includes('a')]",
            "[true, false, true, false]",
        ),
        ("quantity('1Gi').isGreaterThan(quantity('900Mi'))", "true"),
        ("quantity('50k').add(20)", "50020"),
        ("isQuantity('x')", "false"),
        ("quantity('10.1Gi').asApproximateFloat() == 10844792422.4", "true"),
        ("url('https://h/p?a=1#f').getQuery()", "{a: [1]}"),
        ("url('https://h/p#a') == url('https://h/p#b')", "false"),
        ("url('https://a@h/') == url('https://b@h/') || url('mailto:a') == url('mailto:b')", "false"),
        ("url('https://h/a b#c') == url('HTTPS://h/a%20b#c')", "true"),
        ("url('https://h/a b/').getEscapedPath()", "/a%20b/"),
        ("string(duration('1us'))", "0.000001s"),
        ("url('https://h:80/p?a=1&a=2').getPort()", "80"),
        ("ip('10.0.0.1').family()", "4"),
        (
            "ip('x')",
            "error: IP Address \"x\" parse error during conversion from string: ParseAddr(\"x\"): unable to parse IP",
        ),
        ("cidr('10.0.0.0/8').containsIP('10.2.3.4')", "true"),
        ("cidr('10.1.2.3/8').masked()", "10.0.0.0/8"),
        ("duration('1h30m') > duration('1h')", "true"),
        ("timestamp('2020-02-29T12:00:00Z').getDayOfYear()", "59"),
        ("timestamp('2020-01-01T00:00:00Z') + duration('36h')", "2020-01-02T12:00:00Z"),
        ("timestamp('2024-05-01T10:00:00Z').getDayOfWeek()", "3"),
        ("semver('1.2.3-rc.1').isLessThan(semver('1.2.3'))", "true"),
        ("sets.contains([1, 2, 3], [3, 1])", "true"),
        ("math.greatest(1, 5, 3) + math.least([4, 2])", "7"),
        ("[3, 1, 2].sum() + [3, 1, 2].max()", "9"),
        ("[1, 2, 2].isSorted()", "true"),
        ("!format.dns1123Label().validate('a-b').hasValue()", "true"),
        ("format.dns1123Label().validate('A_').value().size()", "1"),
        ("base64.encode(b'hello')", "aGVsbG8="),
        ("string(1.5) + string(true)", "1.5true"),
        ("int('5') + int(2.9)", "7"),
        ("timestamp('2024-01-01T10:00:00Z').getHours('Europe/Berlin')", "11"),
        ("timestamp('2024-07-01T10:00:00Z').getHours('Europe/Berlin')", "12"),
        ("timestamp(0).getHours('europe/berlin')", "error: unknown time zone europe/berlin"),
        ("timestamp('9999-12-31T23:59:59Z') + duration('1s')", "error: timestamp overflow"),
        ("duration('1.5s').getMilliseconds()", "1500"),
        ("'abc'.indexOf('a', 3)", "-1"),
        ("['äbäb'.indexOf('b', 2), 'äbäb'.lastIndexOf('äb', 1), 'äbäb'.lastIndexOf('b', 3)]", "[3, 0, 3]"),
        ("['äbc'.split('', 2), 'äbc'.split(''), ''.split(''), 'a'.split('', 0)]", "[[ä, bc], [ä, b, c], [], []]"),
        ("lists.range(100001).size()", "100001"),
        ("timestamp(253402300800)", "error: timestamp overflow"),
        ("lists.range(50).map(i, i % 3 == 1 ? 0.0 / 0.0 : double(i * 7 % 11)).sort()[0]", "0"),
        (r"strings.quote('\a\\é')", r#""\a\\é""#),
    ] {
        assert_eq!(evaluate_to_string(source, &none, None), value, "{source}");
    }
}

#[test]
fn schemas_give_types() {
    let schema = json!({"type": "object", "properties": {
        "t": {"type": "string", "format": "date-time"}, "d": {"type": "string", "format": "duration"},
        "a-b": {"type": "integer"}, "x": {"type": "number"}, "port": {"x-kubernetes-int-or-string": true},
        "set": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}}}});
    let schema = Schema::from_openapi(&schema, SchemaLevel::Value).unwrap();
    let object = json!({"t": "2020-01-01T00:00:00Z", "d": "90s", "a-b": 1, "x": 2, "port": "http", "set": ["a", "b"],
        "unknown": 1});

    for (source, value) in [
        ("self.t < timestamp('2021-01-01T00:00:00Z')", "true"),
        ("self.d.getMinutes()", "1"),
        ("self.a__dash__b", "1"),
        ("self.x / 4.0", "0.5"),
        ("type(self.port) == string", "true"),
        ("self.set == ['b', 'a']", "true"),
        ("self.set + ['b', 'c']", "[a, b, c]"),
        ("has(self.unknown)", "false"),
    ] {
        assert_eq!(evaluate_to_string(source, &object, Some(&schema)), value, "{source}");
    }
}

#[test]
fn objects_of_a_schema_compare_as_upstream() {
    let text = json!({"type": "string", "nullable": true});
    let open = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": {"s": text}});
    let keyed = json!({"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["a-b"],
        "items": {"type": "object", "properties": {"a-b": text}}});
    let schema = json!({"type": "object", "properties": {"open": {"type": "array", "items": open}, "keyed": keyed,
        "map": {"type": "object", "additionalProperties": text},
        "set": {"type": "array", "x-kubernetes-list-type": "set", "items": text}}});
    let schema = Schema::from_openapi(&schema, SchemaLevel::Value).unwrap();
    let object = json!({"open": [{"x": [1]}, {"x": [1]}, {"x": [2]}, {"y": [1]}, {"s": null}], "map": {"k": null},
        "keyed": [{"a-b": "1"}, {"a-b": "2"}], "set": ["a", "b"]});

    for (source, value) in [
        // Undeclared members count.
        ("self.open.map(o, o == self.open[0])", "[true, true, false, false, false]"),
        // A field that is null is not set, but an entry of a map is.
        ("[has(self.open[4].s), self.open[4].?s.hasValue(), has(self.map.k)]", "[false, false, true]"),
        ("self.open[4].s", "error: no such key: s"),
        ("self.set + ['c'] == ['c', 'b', 'a']", "true"),
        ("size(self.keyed + self.keyed)", "2"),
    ] {
        assert_eq!(evaluate_to_string(source, &object, Some(&schema)), value, "{source}");
    }
}

#[test]
fn a_reserved_word_names_a_field_with_or_without_its_escape() {
    let schema = Schema::from_openapi(
        &json!({"type": "object", "properties": {"namespace": {"type": "string"}}}),
        SchemaLevel::Value,
    )
    .unwrap();
    let source = "has(self.namespace) && self.namespace == self.__namespace__";
    let scope = crate::check::Scope {
        kinds: &[("self", "Thing", schema.clone())],
        ..Default::default()
    };
    crate::check::check(source, &scope).unwrap();
    assert_eq!(evaluate_to_string(source, &json!({"namespace": "a"}), Some(&schema)), "true");
}

#[test]
fn an_object_is_formatted_only_if_all_its_members_can_be_read() {
    let properties =
        json!({"a": {"type": "integer", "nullable": true}, "free": {"x-kubernetes-preserve-unknown-fields": true}});
    let schema =
        Schema::from_openapi(&json!({"type": "object", "properties": properties}), SchemaLevel::Value).unwrap();
    let error = "error: error during formatting: no formatting function for unknown";
    for (object, expected) in
        [(json!({"a": 1}), r#"{"a":1}"#), (json!({"free": 1}), error), (json!({"a": null}), error)]
    {
        assert_eq!(evaluate_to_string("'%s'.format([self])", &object, Some(&schema)), expected);
    }
}

#[test]
fn evaluation_stops_at_the_cost_limit() {
    let program = Program::parse("self.all(x, self.all(y, self.all(z, x + y + z >= 0)))").unwrap();
    let object = json!((0..1000).collect::<Vec<i32>>());
    let budget = Budget::new(100_000);
    let result = program.evaluate(&[("self", Value::dynamic(&object))], &budget, Dialect::LATEST);
    assert_eq!(result.err(), Some(Error::OverBudget));
    assert_eq!(budget.remaining(), 0);
}

/// Compares runtime costs and results with those that kube-apiserver 1.36 reported for this object.
#[test]
fn runtime_costs_match_upstream() {
    let text = || json!({"type": "string"});
    let schema = json!({"type": "object", "properties": {
        "s": text(), "n": {"type": "integer"}, "b": {"type": "boolean"}, "l": {"type": "array", "items": text()},
        "li": {"type": "array", "items": {"type": "integer"}}, "m": {"type": "object", "additionalProperties": text()},
        "o": {"type": "object", "properties": {"a": {"type": "integer"}}},
        "lo": {"type": "array", "items": {"type": "object", "properties": {"a": {"type": "integer"}}}}}});

    let object = json!({"s": "hello world 123456789012345678901234567890", "n": 3, "b": true, "l": ["a", "bb", "ccc"],
        "li": [3, 1, 2], "m": {"k": "v", "k2": "v2"}, "o": {"a": 1}, "lo": [{"a": 1}, {"a": 2}]});
    let schema = Schema::from_openapi(&schema, SchemaLevel::Value).unwrap();
    let mut failures = Vec::new();

    for (source, cost, value) in RECORDED_COSTS {
        let program = Program::parse_rule(source, &schema, false).unwrap();
        let budget = Budget::new(1_000_000);
        let actual = program.evaluate(&[("self", Value::from_json(&object, &schema))], &budget, Dialect::V0_26);
        let actual = actual.map_or_else(|reason| reason.to_string(), |value| crate::functions::format_value(&value));
        let spent = 1_000_000 - budget.remaining();
        if (spent, actual.as_str()) != (*cost, *value) {
            failures.push(format!("{source}: {actual} for {spent} instead of {value} for {cost}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
