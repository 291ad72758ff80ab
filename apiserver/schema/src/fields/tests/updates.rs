//! Ownership after writes other than an apply.

use super::*;

#[test]
fn updates_move_ownership() {
    let schema = config_map();
    let now = tracker(&schema, "v1", "ConfigMap", NOW);
    let mut first = cm(json!({"k": "v"}));
    now.update(None, &mut first, "first");
    assert_eq!(owners(&first), [r#"first Update {"f:data":{".":{},"f:k":{}}}"#]);
    assert_eq!(first["metadata"]["managedFields"][0]["time"], NOW);

    let mut second = cm(json!({"k": "w"}));
    now.update(Some(&first), &mut second, "second");
    assert_eq!(owners(&second), [r#"first Update {"f:data":{}}"#, r#"second Update {"f:data":{"f:k":{}}}"#]);

    // Changes by the same manager are merged, and a no-op update changes no timestamp.
    let later = tracker(&schema, "v1", "ConfigMap", LATER);
    let mut third = cm(json!({"k": "w", "l": "1"}));
    later.update(Some(&second), &mut third, "second");
    assert_eq!(owners(&third)[1], r#"second Update {"f:data":{"f:k":{},"f:l":{}}}"#);
    assert_eq!(third["metadata"]["managedFields"][1]["time"], LATER);

    let mut same = cm(json!({"k": "w", "l": "1"}));
    later.update(Some(&third), &mut same, "other");
    assert_eq!(managed_fields_of(&same), managed_fields_of(&third));

    // Removed fields have no owner.
    let mut none = cm(json!({"l": "1"}));
    none["metadata"]["managedFields"] = managed_fields_of(&third).clone();
    later.update(Some(&third), &mut none, "");
    assert_eq!(owners(&none), [r#"first Update {"f:data":{}}"#, r#"second Update {"f:data":{"f:l":{}}}"#]);
}

#[test]
fn clients_can_overwrite_managed_fields() {
    let schema = config_map();
    let now = tracker(&schema, "v1", "ConfigMap", NOW);
    let mut live = cm(json!({"k": "v"}));
    now.update(None, &mut live, "first");

    let write = |managed: Value, subresource: &'static str| {
        let mut new = cm(json!({"k": "v"}));
        if !managed.is_null() {
            new["metadata"]["managedFields"] = managed;
        }
        FieldTracker { subresource, ..tracker(&schema, "v1", "ConfigMap", NOW) }.update(Some(&live), &mut new, "me");
        owners(&new)
    };

    let entry = |extra: Value| {
        let mut entry = json!({"manager": "mine", "operation": "Update", "apiVersion": "v1", "fieldsType": "FieldsV1",
            "fieldsV1": {"f:data": {"f:k": {}}}});
        entry.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
        json!([entry])
    };
    let first = vec![r#"first Update {"f:data":{".":{},"f:k":{}}}"#.to_owned()];
    let mine = vec![r#"mine Update {"f:data":{"f:k":{}}}"#.to_owned()];
    assert_eq!(write(entry(json!({})), ""), mine);
    assert_eq!(write(entry(json!({})), "status"), first);

    for malformed in [
        json!({"operation": "Neither"}),
        json!({"fieldsType": "FieldsV9"}),
        json!({"apiVersion": ""}),
        json!({"fieldsV1": {"nonsense": 1}}),
    ] {
        assert_eq!(write(entry(malformed.clone()), ""), first, "{malformed}");
    }
    assert_eq!(write(Value::Null, ""), first);
    assert!(write(json!([]), "").is_empty());
    assert!(write(json!([{}]), "").is_empty());

    // A manager with an unknown API version is dropped.
    assert!(write(entry(json!({"apiVersion": "v9"})), "").is_empty());
}

#[test]
fn the_oldest_updaters_are_merged() {
    let schema = config_map();
    let mut live = cm(json!({}));
    let times: Vec<String> = (10..25).map(|second| format!("2026-01-02T03:04:{second}Z")).collect();
    for (at, time) in times.iter().enumerate() {
        let mut next = live.clone();
        next["data"][format!("k{at:02}")] = "1".into();
        let live_before = (at > 0).then_some(&live);
        tracker(&schema, "v1", "ConfigMap", time).update(live_before, &mut next, &format!("m{at:02}"));
        live = next;
    }

    let owners = owners(&live);
    assert_eq!(owners.len(), 10);
    assert_eq!(
        owners[0],
        r#"ancient-changes Update {"f:data":{".":{},"f:k00":{},"f:k01":{},"f:k02":{},"f:k03":{},"f:k04":{},"f:k05":{}}}"#
    );
    assert!(owners[1].starts_with("m06 "));
}

#[test]
fn reset_fields_have_no_owner() {
    let schema = deployment();
    let reset = ResetFields::Fields(&[&["status"], &["metadata", "labels"]]);
    let tracker = FieldTracker { reset, ..tracker(&schema, "apps/v1", "Deployment", NOW) };
    let mut object = web(json!({"replicas": 1}));
    object["status"] = json!({"replicas": 3});
    object["metadata"]["labels"] = json!({"a": "1"});

    let config = object.clone();
    tracker.update(None, &mut object, "m");
    assert_eq!(owners(&object), [r#"m Update {"f:spec":{"f:replicas":{}}}"#]);

    let applied = tracker.apply(None, &config, "m", false).unwrap();
    assert_eq!(owners(&applied), [r#"m Apply {"f:spec":{"f:replicas":{}}}"#]);
}

#[test]
fn scale_subresource_tracks_replicas_ownership() {
    let live = applied(None, &web(json!({"replicas": 2, "paused": true})), "one", false).unwrap();
    let replicas = |version: &str| (version == "apps/v1").then(|| vec!["spec".to_owned(), "replicas".to_owned()]);
    let scaled = ScaleHandler {
        managed: managed_fields_of(&live),
        api_version: "apps/v1",
        replicas: &replicas,
    };

    let scale_type = catalog().kind("autoscaling", "v1", "Scale").unwrap();
    let scale = |replicas: i64| json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": "web"}, "spec": {"replicas": replicas}});
    let mut before = scale(2);
    set_managed_fields(&mut before, scaled.to_scale());
    assert_eq!(owners(&before), [r#"one Apply {"f:spec":{"f:replicas":{}}}"#]);

    let mut after = scale(5);
    FieldTracker {
        subresource: "scale",
        ..tracker(&scale_type, "autoscaling/v1", "Scale", NOW)
    }
    .update(Some(&before), &mut after, "scaler");

    let mut parent = live.clone();
    set_managed_fields(&mut parent, scaled.from_scale(managed_fields_of(&after)));
    assert_eq!(
        owners(&parent),
        [r#"one Apply {"f:spec":{"f:paused":{}}}"#, r#"scaler Update/scale {"f:spec":{"f:replicas":{}}}"#]
    );

    // A write that changes nothing leaves everything as it is.
    let mut same = scale(2);
    FieldTracker {
        subresource: "scale",
        ..tracker(&scale_type, "autoscaling/v1", "Scale", NOW)
    }
    .update(Some(&before), &mut same, "scaler");
    assert_eq!(scaled.from_scale(managed_fields_of(&same)).as_ref(), Some(managed_fields_of(&live)));
}

#[test]
fn an_unchanged_scale_splits_the_entry_of_an_updater() {
    let schema = deployment();
    let mut live = web(json!({"replicas": 2, "paused": true}));
    let tracker = tracker(&schema, "apps/v1", "Deployment", NOW);
    tracker.update(None, &mut live, "one");

    let replicas = |_: &str| Some(vec!["spec".to_owned(), "replicas".to_owned()]);
    let handler = ScaleHandler {
        managed: managed_fields_of(&live),
        api_version: "apps/v1",
        replicas: &replicas,
    };
    let managed = handler.from_scale(&handler.to_scale().unwrap());
    set_managed_fields(&mut live, managed);
    let rest = r#"one Update {"f:spec":{"f:paused":{}}}"#;
    assert_eq!(owners(&live), [r#"one Update {"f:spec":{"f:replicas":{}}}"#, rest]);

    let mut next = live.clone();
    tracker.update(Some(&live), &mut next, "two");
    assert_eq!(owners(&next), [rest]);
}

#[test]
fn comparison_can_ignore_timestamps() {
    let entry = |time: &str| json!([{"manager": "m", "time": time, "fieldsV1": {"f:a": {}}}]);
    assert!(equal_ignoring_timestamps(&entry(NOW), &entry(LATER)));
    assert!(equal_ignoring_timestamps(&entry(NOW), &json!([{"manager": "m", "fieldsV1": {"f:a": {}}}])));
    assert!(!equal_ignoring_timestamps(&entry(NOW), &json!([{"manager": "n", "time": NOW, "fieldsV1": {"f:a": {}}}])));
    assert!(!equal_ignoring_timestamps(&entry(NOW), &json!([])));
}

#[test]
fn an_empty_field_changes_the_atomic_list_around_it() {
    let schema = catalog().kind("rbac.authorization.k8s.io", "v1", "Role").unwrap();
    let role = |names: Value| {
        let role = json!({"rules": [{"verbs": ["get"], "resourceNames": names}]});
        crate::codec::decode_value(&role, &schema).unwrap().value
    };
    assert!(compare(&schema, &role(Value::Null), &role(Value::Null)).is_empty());
    assert_eq!(printed(&compare(&schema, &role(Value::Null), &role(json!([]))).changed), r#"{"f:rules":{}}"#);
}
