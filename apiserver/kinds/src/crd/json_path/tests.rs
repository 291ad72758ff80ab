//! Tests of JSONPath parsing and evaluation.

use kuorum_schema::{Value, json};

use super::JsonPath;

fn find(path: &str, object: &Value) -> Value {
    let parsed = JsonPath::parse(path).unwrap_or_else(|cause| panic!("{path}: {cause}"));
    json!(parsed.find(object))
}

#[test]
fn paths_of_printer_columns() {
    let object = json!({
        "metadata": {"annotations": {"example.com/x": "y"}, "labels": {"cluster.x-k8s.io/cluster-name": "c"}},
        "spec": {"ports": [{"name": "a", "port": 1}, {"name": "b", "port": 2}, {"name": "c", "port": 3}], "none": []},
        "status": {"conditions": [{"type": "Ready", "status": "True"}, {"type": "Ok", "status": "False"}], "no": null},
    });

    for (path, expected) in [
        (".spec.ports[0].name", json!(["a"])),
        (".spec.ports[-1].name", json!(["c"])),
        (".spec.ports[].name", json!(["a"])),
        (".spec.ports[*].port", json!([1, 2, 3])),
        (".spec.ports[0:2].port", json!([1, 2])),
        (".spec.ports[:-1].port", json!([1, 2])),
        (".spec.ports[-2:].port", json!([2, 3])),
        (".spec.ports[::2].port", json!([1, 3])),
        (".spec.ports[0,2].port", json!([1, 3])),
        (".spec['ports'][1].port", json!([2])),
        (".spec.ports[1]['name', 'port']", json!(["b", 2])),
        (r".metadata.annotations.example\.com/x", json!(["y"])),
        (r".metadata.annotations['example\.com/x']", json!(["y"])),
        (r".metadata.labels['cluster\.x-k8s\.io/cluster-name']", json!(["c"])),
        (".['spec.ports'][0].port", json!([])),
        ("['spec.ports'][0].port", json!([1])),
        (".status.conditions[?(@.type=='Ready')].status", json!(["True"])),
        (r#".status.conditions[?(@.type == "Ok")].status"#, json!(["False"])),
        (r#".status.conditions[?(@.type!="Ok")].status"#, json!(["True"])),
        (".spec.ports[?(@.port>=2)].name", json!(["b", "c"])),
        (".spec.ports[?(@.port<2)].name", json!(["a"])),
        (".spec.ports[?(@.port)].name", json!(["a", "b", "c"])),
        (".spec.ports[?(@.none)].name", json!([])),
        (".status.no", json!([null])),
        ("..port", json!([1, 2, 3])),
        (".none.at.all", json!([])),
    ] {
        assert_eq!(find(path, &object), expected, "{path}");
    }
}

#[test]
fn inapplicable_paths_match_nothing() {
    let object = json!({"list": [{"n": 1, "f": 1.5, "s": "1", "b": true, "z": null}], "map": {"a": 1}, "none": []});
    for path in [
        ".list[5].n",
        ".list[0:5].n",
        ".list[-2].n",
        ".none[0]",
        ".none[]",
        ".map[0]",
        ".map[*]",
        ".map[?(@.a==1)]",
        ".list.n",
        ".list[0].n.deeper",
        // Integers compare only with integers, and floats only with floats.
        ".list[?(@.n==1.0)].n",
        ".list[?(@.f>1)].n",
        ".list[?(@.s==1)].n",
        ".list[?(@.b>false)].n",
        ".list[?(@.z==1)].n",
        ".list[?(@.n==word)].n",
        ".list[?(@.n<>1)].n",
        ".",
    ] {
        assert_eq!(find(path, &object), json!([]), "{path}");
    }
    assert_eq!(find(".list[?(@.f==1.5)].n", &object), json!([1]));
    assert_eq!(find(".list[?(@.b==true)].n", &object), json!([1]));
}

#[test]
fn invalid_paths_are_rejected() {
    for (path, expected) in [
        (".a[", "unterminated array"),
        (".a[x]", "invalid array index"),
        (".a[1:x]", "invalid array index"),
        (".a[1:2:3:4]", "invalid array index"),
        (".a,b", "unrecognized character"),
        (".a[?(@.x", "unterminated filter"),
        (".a[?(@.x)", "unclosed array"),
        ("....a", "multiple recursive descent"),
        (".a[\"b\"]", "invalid array index"),
    ] {
        let error = JsonPath::parse(path).unwrap_err();
        assert!(error.contains(expected), "{path}: {error}");
    }
}

#[test]
fn a_path_that_multiplies_its_matches_finds_nothing() {
    let nested = (0..64).fold(kuorum_schema::json!(1), |inner, _| kuorum_schema::json!([inner]));
    let object = kuorum_schema::json!({"a": nested});
    for (unions, matches) in [(3, 8), (64, 0)] {
        let path = JsonPath::parse(&format!(".a{}", "[0,0]".repeat(unions))).unwrap();
        assert_eq!(path.find(&object).len(), matches);
    }
}
