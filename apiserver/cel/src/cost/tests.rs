//! Compares cost estimates with those of kube-apiserver 1.36, for each function and schema limit.

use kuorum_schema::features::{Features, Release};
use kuorum_schema::{Value, json};

use crate::{Libraries, Rule, Schema, SchemaLevel};

fn schema(name: &str) -> Value {
    let part = json!({"type": "object", "properties": {"name": {"type": "string", "maxLength": 8},
        "tags": {"type": "array", "maxItems": 3, "items": {"type": "string", "maxLength": 5}}}});
    match name {
        "text" => json!({"type": "string"}),
        "short" => json!({"type": "string", "maxLength": 10}),
        "choice" => json!({"type": "string", "enum": ["a", "four"]}),
        "words" => json!({"type": "array", "maxItems": 5, "items": schema("short")}),
        "many" => json!({"type": "array", "items": schema("text")}),
        "numbers" => json!({"type": "array", "maxItems": 5, "items": {"type": "integer"}}),
        "labels" => {
            json!({"type": "object", "maxProperties": 8, "additionalProperties": {"type": "string", "maxLength": 20}})
        }
        "open" => json!({"type": "object", "additionalProperties": schema("text")}),
        _ => json!({"type": "object", "required": ["n", "name"], "properties": {
            "n": {"type": "integer"}, "name": {"type": "string", "maxLength": 16}, "flag": {"type": "boolean"},
            "port": {"x-kubernetes-int-or-string": true}, "since": {"type": "string", "format": "date-time"},
            "day": {"type": "string", "format": "date"}, "wait": {"type": "string", "format": "duration"},
            "data": {"type": "string", "format": "byte", "maxLength": 100},
            "parts": {"type": "array", "maxItems": 4, "items": part}}}),
    }
}

fn check(rules: &[(&str, &str, u64)]) {
    check_in(Release::new(36), rules);
}

fn check_in(release: Release, rules: &[(&str, &str, u64)]) {
    let libraries = Libraries::for_new_expressions(Features::defaults(release));
    let mut failures = Vec::new();
    for (name, source, cost) in rules {
        let schema = Schema::from_openapi(&schema(name), SchemaLevel::Value).unwrap();
        match Rule::check(source, &schema, false, libraries) {
            Ok(rule) if rule.cost == *cost => {}
            Ok(rule) => failures.push(format!("{source} on {name}: {} instead of {cost}", rule.cost)),
            Err(reason) => failures.push(format!("{source}: {reason}")),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn limits_of_schemas_bound_the_cost() {
    check(&[
        ("text", "self == oldSelf", 314_575),
        ("short", "self == oldSelf", 6),
        ("choice", "self.startsWith(oldSelf)", 3),
        ("words", "self == oldSelf", 3),
        ("many", "self == oldSelf", 104_860),
        ("open", "self == oldSelf", 39_324),
        ("labels", "self == oldSelf", 3),
        ("object", "self.n == oldSelf.n", 4),
        ("object", "self.port == oldSelf.port", 314_577),
        ("object", "self.since == oldSelf.since", 8),
        ("object", "self.day == oldSelf.day", 6),
        ("object", "self.wait == oldSelf.wait", 8),
        ("object", "self.data == oldSelf.data", 14),
        ("object", "self == oldSelf", 2),
    ]);
}

#[test]
fn string_functions() {
    check(&[
        ("short", "self.contains('abc')", 5),
        ("short", "self.contains(self)", 18),
        ("short", "self.startsWith('abc')", 2),
        ("short", "self.endsWith(self)", 6),
        ("short", "self.matches('^[a-z]+$')", 11),
        ("short", "matches(self, '^[a-z]+$')", 2),
        ("short", "self.find('[a-z]') == ''", 11),
        ("short", "self.findAll('[a-z]').size() == 1", 13),
        ("short", "self.lowerAscii() == ''", 5),
        ("short", "self.upperAscii().trim() == self", 14),
        ("short", "self.substring(1, 2) == self", 10),
        ("short", "self.replace('a', 'bc') == self", 14),
        ("short", "self.replace('', 'b') == self", 14),
        ("short", "self.replace('abc', 'b') == self", 14),
        ("short", "self.replace(self, self) == self", 16),
        ("short", "self.split('.').size() == 2", 11),
        ("short", "self.split('.', 3).all(p, p == 'a')", 25),
        ("short", "self.split('').all(p, p.matches('a'))", 370),
        ("short", "self.charAt(0) == 'a'", 3),
        ("short", "self.indexOf('a') == 0", 6),
        ("short", "self.lastIndexOf('a', 3) == 0", 6),
        ("short", "(self + self) == self", 15),
        ("short", "'%s'.format([self]) == self", 17),
        ("short", "strings.quote(self) == self", 10),
        ("short", "bytes(self) == b'a'", 6),
        ("short", "string(bytes(self)) == self", 26),
        ("short", "size(self) > 1", 3),
        ("short", "string(1) == self", 6),
        ("short", "int(self) == 1", 3),
        ("short", "self < 'a'", 2),
        ("short", "self in ['a', 'b']", 13),
    ]);
}

#[test]
fn a_part_of_a_url_is_bounded_by_the_url_from_1_38() {
    let host = "url(self).getHost().contains('example')";
    let path = "url(self).getEscapedPath().contains('example')";
    check_in(Release::new(38), &[("short", host, 10), ("short", path, 18)]);
    check_in(Release::new(37), &[("short", host, 1_844_674_407_370_955_270)]);
}

#[test]
fn kubernetes_library_functions() {
    check(&[
        ("short", "isURL(self)", 2),
        ("short", "url(self).getHost() == 'a'", 7),
        ("short", "url(self) == url(self)", 14),
        ("short", "isIP(self)", 5),
        ("short", "ip(self).isLoopback()", 6),
        ("short", "ip.isCanonical(self)", 9),
        ("short", "ip(self) == ip(self)", 11),
        ("short", "cidr(self).containsIP(self)", 14),
        ("short", "cidr(self).containsIP(ip(self))", 14),
        ("short", "cidr(self).containsCIDR(self)", 17),
        ("short", "cidr(self).containsCIDR(cidr(self))", 17),
        ("short", "cidr(self).masked().prefixLength() == 8", 8),
        ("short", "quantity(self).add(1).isGreaterThan(quantity('1'))", 8),
        ("short", "quantity(self) == quantity(self)", 11),
        ("short", "sign(quantity(self)) == 1", 7),
        ("short", "isSemver(self)", 5),
        ("short", "semver(self).major() == 1", 7),
        ("short", "format.dns1123Label().validate(self).hasValue()", 131),
        ("short", "format.named(self).hasValue()", 3),
        ("short", "format.uuid() == format.uri()", 9),
        ("short", "duration(self) > duration('1s')", 4),
        ("short", "timestamp(self).getFullYear() == 1", 4),
        ("short", "type(self) == string", 7),
    ]);
}

#[test]
fn functions_and_macros_of_lists() {
    check(&[
        ("words", "'a' in self", 6),
        ("words", "self.isSorted()", 26),
        ("words", "self.max() == 'a'", 27),
        ("words", "self.indexOf('a') == 0", 27),
        ("words", "self.join(',') == ''", 22),
        ("words", "self.join() == ''", 21),
        ("words", "self.distinct().size() == 1", 64),
        ("words", "self.sort() == self", 67),
        ("words", "self.sortBy(w, w.size()) == self", 157),
        ("words", "self.reverse() == self", 19),
        ("words", "self.slice(1, 3) == self", 16),
        ("words", "self.first().value() == 'a'", 4),
        ("words", "self[0] == self[1]", 8),
        ("words", "(self + self).join('') == 'a'", 1_844_674_407_370_955_268),
        ("words", "[self].flatten() == self", 25),
        ("words", "sets.contains(self, ['a', 'b'])", 22),
        ("words", "sets.equivalent(self, self)", 53),
        ("words", "sets.intersects(self, ['a'])", 17),
        ("words", "self.all(w, w == 'a')", 27),
        ("words", "self.exists(w, w.matches('a'))", 52),
        ("words", "self.exists_one(w, w == 'a')", 23),
        ("words", "self.map(w, w + 'a').all(w, w == self[0])", 138),
        ("words", "self.filter(w, w != 'a').join('.') == ''", 1_844_674_407_370_955_351),
        ("words", "self.map(w, w != '', w.size()).sum() == 1", 93),
        ("words", "self.all(i, w, i < w.size())", 37),
        ("words", "self.transformList(i, w, i).sum() == 1", 83),
        ("words", "self.transformMap(i, w, w).size() == 1", 54),
        ("words", "self.transformMapEntry(i, w, {w: i}).all(k, k == 'a')", 228),
        ("words", "self.all(a, self.all(b, a == b))", 252),
        ("numbers", "self.sum() == 1", 7),
        ("numbers", "self.min() == 1", 7),
        ("numbers", "self.isSorted()", 6),
        ("numbers", "self.sort() == self", 64),
        ("numbers", "self.sortBy(n, -n) == self", 157),
        ("numbers", "1 in self", 6),
        ("numbers", "self.all(n, n > 0)", 27),
        ("numbers", "lists.range(3).all(n, n in self)", 45),
        ("numbers", "self.indexOf(1) == 0", 7),
        ("many", "self.all(w, w == 'a')", 5_242_877),
        ("many", "self.join(',') == ''", 329_853_068_904),
        ("many", "self.sort() == self", 2_308_970_119_184),
    ]);
}

#[test]
fn maps_and_their_keys() {
    check(&[
        ("labels", "self.all(k, k.matches('^a$'))", 42),
        ("labels", "self.all(k, self[k] == 'a')", 58),
        ("labels", "self.all(k, v, v.startsWith(k))", 42),
        ("labels", "self.exists(k, k == 'a')", 42),
        ("labels", "'a' in self", 2),
        ("labels", "self['a'] == self.b", 12),
        ("labels", "self.map(k, self[k]).join('') == ''", 1_844_674_407_370_955_396),
        ("labels", "self.size() == 1", 3),
        ("open", "self.all(k, k.matches('^a$'))", 1_966_077),
        ("open", "self.all(k, self[k].size() < 5)", 3_145_722),
    ]);
}

#[test]
fn fields_conditionals_and_nested_lists() {
    check(&[
        ("object", "has(self.name)", 1),
        ("object", "has(self.name) && self.name == 'a'", 4),
        ("object", "!has(self.port) || self.port == 1", 5),
        ("object", "type(self.port) == int ? self.port > 1 : self.port.matches('%$')", 314_579),
        ("object", "self.?name.orValue('') == ''", 3),
        ("object", "self.?name.optMap(n, n.size()).orValue(1) == 1", 21),
        ("object", "self.?name.optFlatMap(n, optional.of(n)).hasValue()", 19),
        ("object", "self.flag ? self.n == 1 : self.n == 2", 4),
        ("object", "(self.flag ? self.name : 'longer than the name') == self.name", 13),
        ("object", "self.parts.all(p, p.tags.all(t, t == p.name))", 1_051),
        ("object", "self.parts.exists(p, self.parts.exists(q, p.name == q.name && p != q))", 255),
        ("object", "self.parts.map(p, p.name).join('') == ''", 1_844_674_407_370_955_333),
        ("object", "self.parts[0].tags[self.parts.size()] == 'a'", 9),
        ("object", "{'a': self.name}.a == self.name", 35),
        ("object", "[self.name, 'abc'].all(n, n.size() < 3)", 25),
        ("object", "dyn(self.name) == 'a'", 4),
    ]);
}

#[test]
fn max_cardinality_follows_from_minimum_size() {
    for (schema, count) in [
        (json!({"type": "integer"}), 1_572_864),
        (json!({"type": "boolean"}), 629_145),
        (json!({"type": "string", "format": "date-time"}), 142_987),
        (schema("object"), 165_564),
        (
            json!({"type": "object", "required": ["a"], "properties": {"a": {"type": "string", "default": "x"}}}),
            1_048_576,
        ),
    ] {
        assert_eq!(Schema::from_openapi(&schema, SchemaLevel::Value).unwrap().max_cardinality(), count, "{schema}");
    }
}
