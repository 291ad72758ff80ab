//! Tests of the type checker and its cel-go error messages.

use super::*;

fn check_error(source: &str, expected: &[Type]) -> String {
    let mut variables = Variables::default();
    variables.declare("a", Type::Int);
    let scope = Scope {
        names: &["object", "request"],
        variables: Some(&variables),
        ..Scope::default()
    };
    check_type(source, &scope, expected).err().unwrap_or_default()
}

#[test]
fn misspelled_names_get_a_hint() {
    for (source, message) in [
        ("objct.spec.paused", "1:1: undeclared reference to 'objct' (did you mean 'object'?)\n"),
        ("'a'.startWith('a')", "undeclared reference to 'startWith' (did you mean 'startsWith'?)\n"),
        ("optional.off(1).hasValue()", "undeclared reference to 'optional.off' (did you mean 'optional.of'?)\n"),
        ("[1].all(item, itme > 0)", "undeclared reference to 'itme'\n"),
    ] {
        let error = check_error(source, &[Type::Bool]);
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn expressions_have_types() {
    for (source, message) in [
        ("true", ""),
        ("object.spec.replicas > 3 && request.name != 'x'", ""),
        ("object.items.all(i, i.name.startsWith('a'))", ""),
        ("[1, 2].exists(x, x == 1)", ""),
        ("has(object.spec)", ""),
        ("'%s has %d'.format(['a', 1]) != ''", ""),
        ("variables.a == 1", ""),
        ("string(variables.a) == 'x'", ""),
        ("object.?a", "must evaluate to bool but got optional_type(dyn)"),
        ("variables", "must evaluate to bool but got kubernetes.variables"),
        ("1", "must evaluate to bool but got int"),
        ("'a' + 'b'", "must evaluate to bool but got string"),
        ("[1,2].map(x, x)", "must evaluate to bool but got list(int)"),
        ("object.spec.paused", "must evaluate to bool but got dyn"),
        ("object.spec.flags[0]", "must evaluate to bool but got dyn"),
    ] {
        assert_eq!(check_error(source, &[Type::Bool]), message, "{source}");
    }

    let patches = [Type::List(Box::new(Type::Patch))];
    for (source, message) in [
        ("[JSONPatch{op: 'remove', path: '/x'}]", ""),
        ("[]", "must evaluate to list(JSONPatch) but got list(dyn)"),
        ("object.patches.map(p, p)", "must evaluate to list(JSONPatch) but got list(dyn)"),
        ("has(object.x) ? [JSONPatch{op: 'remove', path: '/x'}] : []", ""),
        ("has(object.x) ? [] : [JSONPatch{op: 'remove', path: '/x'}]", ""),
        ("object.items.map(i, JSONPatch{op: 'remove', path: i})", ""),
        ("'x'", "must evaluate to list(JSONPatch) but got string"),
    ] {
        assert_eq!(check_error(source, &patches), message, "{source}");
    }
    assert_eq!(check_error("1", &[Type::String, Type::Null]), "must evaluate to one of [string null_type] but got int");
}

#[test]
fn errors_point_at_the_source() {
    for (source, message) in [
        ("1 +", "ERROR: <input>:1:4: Syntax error: mismatched input '<EOF>'"),
        ("foo.bar == 1", "ERROR: <input>:1:1: undeclared reference to 'foo'\n | foo.bar == 1\n | ^"),
        ("Object{} == Object{}", "ERROR: <input>:1:7: undeclared reference to 'Object'"),
        ("jsonpatch.escapeKey('a') == 'a'", "ERROR: <input>:1:1: undeclared reference to 'jsonpatch'"),
        ("'foo' == foo", "ERROR: <input>:1:10: undeclared reference to 'foo'"),
        ("object.x.nope()", "ERROR: <input>:1:14: undeclared reference to 'nope'"),
        ("variables.zz == 1", "ERROR: <input>:1:10: undefined field 'zz'\n | variables.zz == 1\n | .........^"),
        ("variables.a == 'x'", "ERROR: <input>:1:13: found no matching overload for '_==_' applied to '(int, string)'"),
        ("1 in [1, 'a']", "ERROR: <input>:1:10: expected type 'int' but found 'string'"),
        ("'a'.matches('a*+')", "ERROR: <input>:1:13: invalid matches argument"),
        ("has(object)", "ERROR: <input>:1:5: invalid argument to has() macro\n | has(object)\n | ....^"),
    ] {
        let error = check_error(source, &[Type::Bool]);
        let rest = error.strip_prefix("compilation failed: ").unwrap_or(&error);
        assert!(rest.starts_with(message), "{source}: {error}");
    }
}

#[test]
fn malformed_input_never_panics() {
    for source in ["", "'", "\\", "\u{e9}", "((((((((((", "a.b.c.d[", "x?.y", "[?a]", "{1:2}[1]", "-", "é.f('"] {
        let _ = check_error(source, &[Type::Bool]);
    }
    let deep = "(".repeat(2000) + "1" + &")".repeat(2000);
    let _ = check_error(&deep, &[Type::Bool]);
}
