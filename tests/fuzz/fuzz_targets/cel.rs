//! Fuzzes CEL: the input is parsed, type-checked as a CRD rule and as a policy expression, and evaluated. A rule that
//! type-checks must compile, and an expression must keep its value inside a `?:` branch or a list.
#![no_main]

use std::sync::{Arc, LazyLock};

use kuorum_cel::check::{self, Scope};
use kuorum_cel::{Budget, Dialect, Error, Program, Rule, Schema, SchemaLevel, Value};
use kuorum_fuzz::{Step, add_generated_seeds, add_recorded_seeds};
use kuorum_schema::{Value as Json, json};
use libfuzzer_sys::fuzz_target;

/// A hundredth of the per-rule cost limit, which allows more executions per second.
const COST_MAX: u64 = 10_000;

const SEEDS: &str = r#"self.b ? has(self.o.a) : !has(self.m.k)
self.n + 1 - 2 * 3 / 4 % 5 < -self.n || 1u >= 2.5e3 && 0x1f != oldSelf.n
self.l.all(x, x in ['a', "b"]) && self.l.exists(i, x, i == 0) && self.m.exists_one(k, k.size() > 1)
self.l.map(x, [x, x]).flatten().filter(x, x != r'\d').distinct().sort().reverse().slice(0, 1).join('-')
self.m.transformMap(k, v, v + k).transformMapEntry(k, v, {v: k}).transformList(k, v, true, [k]).first()
self.?o.?a.optMap(a, a + 1).or(optional.ofNonZeroValue(0)).optFlatMap(a, self.l[?a]).orValue('')
[?self.?s, ?optional.none()] == optional.unwrap([optional.of('a')]) && {?'k': self.m[?'k']}['k'] == ''
self.lo.sortBy(o, o.a)[0].a == [1, 2].sum() + [1].min() + lists.range(9).indexOf(3)
sets.contains(self.set + ['c'], self.l) || sets.equivalent(self.l, self.set) || self.lo == oldSelf.lo
self.s.replace('l', '\u00e9', 1).split('', 3)[1].trim().upperAscii().substring(0, 1).charAt(0).lastIndexOf('a', 0)
self.s.matches('^h[a-z]+$') && self.s.findAll('\\w{1,2}', 2)[0].contains(self.s.find('(?i)L|o'))
'%s %d %.2f %e %x %b %o'.format([[b'\xff', {1: null}], 1, 2.0, 3.0, 'a', true, 8]) + strings.quote('''a''')
(self.t + self.d - duration('1h30m')).getDayOfYear('Europe/Berlin') + timestamp(0).getHours('-08:00')
int(self.t - timestamp('2020-02-29T12:00:00.5+01:00')) + int(uint(double('1e3'))) + size(string(bytes(self.s)))
quantity('1.5Gi').add(2).sub(quantity('10e-3')).compareTo(quantity('5m')) == quantity('1k').asInteger()
cidr('10.0.0.0/8').masked().containsIP(ip('::ffff:1')) || ip.isCanonical('fe80::1') || isCIDR(self.s)
url('https://a:b@[::1]:80/p%20?q=1#f').getQuery().q[0] + url('/a').getEscapedPath()
semver('v1.2', true).isLessThan(semver('1.2.3-rc.1+b')) && format.named('uuid').value().validate(self.s).hasValue()
type(dyn(self.port)) == string && cel.bind(x, [self.n], x + x).isSorted() // a comment
[JSONPatch{op: 'add', path: jsonpatch.escapeKey('a/b'), ?value: optional.of(Object.spec{a: 1})}]
authorizer.group('').resource('pods').labelSelector('a=b').check('get').allowed()"#;

static SCHEMA: LazyLock<Arc<Schema>> = LazyLock::new(|| {
    let text = json!({"type": "string"});
    let int = json!({"type": "integer"});
    let object = json!({"type": "object", "properties": {"a": int}});
    let schema = json!({"type": "object", "properties": {
        "b": {"type": "boolean"}, "n": int, "s": text, "o": object, "port": {"x-kubernetes-int-or-string": true},
        "t": {"type": "string", "format": "date-time"}, "d": {"type": "string", "format": "duration"},
        "m": {"type": "object", "additionalProperties": text}, "l": {"type": "array", "items": text},
        "set": {"type": "array", "items": text, "x-kubernetes-list-type": "set"},
        "lo": {"type": "array", "items": object, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["a"]}}});
    Schema::from_openapi(&schema, SchemaLevel::Value).expect("the schema is structural")
});
static OBJECT: LazyLock<Json> = LazyLock::new(|| {
    json!({"b": true, "n": 3, "s": "héllo", "o": {"a": 1}, "port": "http", "t": "2020-01-01T00:00:00Z", "d": "90s",
        "m": {"k": "v", "kk": "w"}, "l": ["a", "bb"], "set": ["b", "a"], "lo": [{"a": 2}, {"a": 1}]})
});

fuzz_target!(init: seeds(), |input| run(input));

fn seeds() {
    add_recorded_seeds("cel", |step: &Step| expression(&serde_json::from_slice(&step.body).ok()?));
    add_generated_seeds("cel", SEEDS.lines().map(Vec::from));
}

/// Returns the first rule or expression in a request body.
fn expression(body: &Json) -> Option<Vec<u8>> {
    match body {
        Json::Array(items) => items.iter().find_map(expression),
        Json::Object(members) => {
            let own = body["rule"].as_str().or(body["expression"].as_str());
            own.map(Vec::from).or_else(|| members.values().find_map(expression))
        }
        _ => None,
    }
}

/// Evaluates `source` and returns the value as JSON, if it has a JSON form. Returns `None` if the expression exceeds a
/// parser limit or the cost budget.
fn evaluate(source: &str) -> Option<Result<Option<Json>, Error>> {
    let program = Program::parse_rule(source, &SCHEMA, false).ok()?;
    let variables = ["self", "oldSelf", "object"].map(|name| (name, Value::from_json(&OBJECT, &SCHEMA)));
    let result = program
        .evaluate(&variables, &Budget::new(COST_MAX), Dialect::LATEST)
        .map(|value| value.to_json().ok());
    Some(result).filter(|result| *result != Err(Error::OverBudget))
}

fn run(input: &[u8]) {
    let Ok(source) = std::str::from_utf8(input) else { return };
    if Program::parse(source).is_err() {
        return;
    }

    if let Ok(rule) = Rule::check(source, &SCHEMA, false, kuorum_cel::Libraries::ALL) {
        let program = Program::parse_rule(source, &SCHEMA, false).expect("a checked rule can be compiled");
        assert_eq!(rule.uses_old_self, program.uses("oldSelf"));
    }
    if let Err(why) = check::check(source, &Scope { names: &["self", "object"], ..Scope::default() }) {
        assert!(why.starts_with("compilation failed: "), "{why}");
    }

    let Some(plain) = evaluate(source) else { return };
    // The line break terminates a trailing comment in `source`.
    for nested in [format!("self.b ? ({source}\n) : self.n"), format!("[{source}\n][0]")] {
        assert!(evaluate(&nested).is_none_or(|value| value == plain), "{nested}");
    }
}
