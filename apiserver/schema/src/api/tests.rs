use super::core_v1::{Container, Pod, PodSpec};
use crate::json;

#[test]
fn unset_fields_read_as_in_go() {
    let value = json!({"spec": {"hostPID": true, "priority": 0, "securityContext": {}}});
    let spec = Pod::of(&value).spec();
    assert_eq!((spec.host_pid(), spec.host_network(), spec.node_name()), (true, false, ""));
    assert_eq!((spec.priority(), spec.active_deadline_seconds()), (Some(0), None));
    assert!(spec.security_context().present().is_some() && spec.affinity().node_affinity().present().is_none());
    assert_eq!((spec.containers().len(), spec.node_selector().len()), (0, 0));
    assert_eq!(spec[PodSpec::HOST_PID], true);
}

#[test]
fn a_default_replaces_zero_unless_the_field_is_a_pointer() {
    let mut value = json!({"dnsPolicy": "", "priority": 0, "nodeName": "a"});
    let spec = PodSpec::of_mut(&mut value);
    spec.dns_policy_mut().set_default("None");
    spec.priority_mut().set_default(5);
    spec.node_name_mut().set_default("b");
    spec.host_users_mut().set_default(true);
    assert_eq!(value, json!({"dnsPolicy": "None", "priority": 0, "nodeName": "a", "hostUsers": true}));
}

#[test]
fn slots_create_only_what_is_written() {
    let mut value = json!({"image": "a"});
    let container = Container::of_mut(&mut value);
    assert!(container.lifecycle_mut().existing().is_none() && container.ports_mut().items().next().is_none());
    container.args_mut().push("x");
    container.resources_mut().or_insert().limits_mut().insert("cpu", "1");
    container.image_mut().copy_from(&json!({}));
    assert_eq!(value, json!({"args": ["x"], "resources": {"limits": {"cpu": "1"}}}));
}
