//! RBAC through kubectl against `kuorum dev`: the permissions of several users and the text of denials.

use anyhow::{Context, Result, ensure};
use kuorum_tests::dev::Dev;
use kuorum_tests::kubectl::{Kubectl, Outcome};
use kuorum_tests::{lock_machine, paths, wait};

const USER: &str = "--as=system:serviceaccount:default:read-only-user";

/// A pod that needs no node and no token.
const POD: &str = r#"{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "namespace": "kube-system"},
    "spec": {"automountServiceAccountToken": false, "containers": [{"name": "c", "image": "i"}]}}"#;

fn apply(k: &Kubectl, name: &str, text: &str) -> Result<String> {
    let directory = tempfile::tempdir()?;
    let file = directory.path().join(name);
    std::fs::write(&file, text)?;
    k.run(&["apply", "-f", &file.display().to_string()])
}

/// Runs `kubectl auth can-i` and checks that the exit code matches the output.
fn can_i(k: &Kubectl, arguments: &[&str]) -> Result<bool> {
    let arguments: Vec<&str> = ["auth", "can-i"].iter().chain(arguments).copied().collect();
    let Outcome { code, stdout: text, stderr: error } = k.try_run(&arguments)?;
    match (code, text.trim()) {
        (0, "yes") => Ok(true),
        (1, "no") => Ok(false),
        _ => anyhow::bail!("{arguments:?}: {code} {text}{error}"),
    }
}

#[test]
fn read_only_user_can_list_but_not_get_pods() -> Result<()> {
    let _machine = lock_machine();
    let server = Dev::start::<&str>(&[])?;
    let k = Kubectl::newest(&server.kubeconfig())?;
    let manifest = paths::repository()
        .join("tests/manifests/read-only-user.yaml")
        .display()
        .to_string();
    let text = k.run(&["apply", "-f", &manifest])?;
    ensure!(text.lines().count() == 3 && text.lines().all(|line| line.ends_with("created")), "{text}");

    let role = k.json(&["get", "clusterrole", "read-only-user"])?;
    ensure!(role["metadata"].get("namespace").is_none(), "{role}");
    wait::until("the service account of kube-system", || {
        Ok((k.try_run(&["get", "-n", "kube-system", "serviceaccount", "default"])?.code == 0).then_some(()))
    })?;
    apply(&k, "pod.json", POD)?;

    let pods = k.run(&[USER, "get", "pods", "-A"])?;
    ensure!(pods.contains("kube-system") && pods.contains('x'), "{pods}");
    let error = k.fails(&[USER, "describe", "pod", "-n", "kube-system", "x"])?;
    let expected = "Error from server (Forbidden): pods \"x\" is forbidden: User \
                 \"system:serviceaccount:default:read-only-user\" cannot get resource \"pods\" in API group \"\" in the \
                 namespace \"kube-system\"";
    ensure!(error.contains(expected), "{error}");
    ensure!(can_i(&k, &["get", "pods", "-A"])?);
    ensure!(!can_i(&k, &["get", "pods", "-A", USER])?);
    ensure!(can_i(&k, &["list", "pods", "-A", USER])?);

    let list = k.run(&["auth", "can-i", "--list", USER])?;
    let pods = list.lines().find(|line| line.starts_with("pods ")).context("pods are listed")?;
    ensure!(pods.contains("[list]"), "{list}");
    ensure!(list.contains("selfsubjectrulesreviews.authorization.k8s.io") && list.contains("/healthz"), "{list}");
    Ok(())
}

#[test]
fn default_roles_are_aggregated_and_enforced() -> Result<()> {
    let _machine = lock_machine();
    let server = Dev::start::<&str>(&[])?;
    let k = Kubectl::newest(&server.kubeconfig())?;
    k.run(&["create", "namespace", "shop"])?;
    for (role, user) in [("view", "vera"), ("edit", "ed"), ("admin", "ada")] {
        let role = format!("--clusterrole={role}");
        let user = format!("--user={user}");
        k.run(&["create", "rolebinding", "-n", "shop", &user[7..], &role, &user])?;
    }

    // The aggregation controller passes rules from view to edit, and from edit to admin.
    wait::until("rules of admin, edit and view", || {
        let ada_can = |verb, resource| can_i(&k, &[verb, resource, "-n", "shop", "--as=ada"]);
        Ok((ada_can("create", "roles")? && ada_can("get", "secrets")? && ada_can("get", "pods")?).then_some(()))
    })?;

    for (user, verb, resource, allowed) in [
        ("vera", "list", "deployments.apps", true),
        ("vera", "get", "secrets", false),
        ("vera", "delete", "pods", false),
        ("ed", "create", "deployments.apps", true),
        ("ed", "get", "secrets", true),
        ("ed", "create", "rolebindings.rbac.authorization.k8s.io", false),
        ("ada", "create", "rolebindings.rbac.authorization.k8s.io", true),
        ("ada", "update", "resourcequotas", false),
    ] {
        let arguments = [verb, resource, "-n", "shop", &format!("--as={user}")];
        ensure!(can_i(&k, &arguments)? == allowed, "{user} {verb} {resource}");
        ensure!(!can_i(&k, &[verb, resource, "-n", "default", &format!("--as={user}")])?, "{user} in default");
    }

    // Ada can grant only the permissions that she holds.
    k.run(&["create", "rolebinding", "-n", "shop", "more", "--clusterrole=edit", "--user=bob", "--as=ada"])?;
    let error = k.fails(&[
        "create",
        "rolebinding",
        "-n",
        "shop",
        "most",
        "--clusterrole=cluster-admin",
        "--user=bob",
        "--as=ada",
    ])?;
    ensure!(error.contains("is attempting to grant RBAC permissions not currently held:"), "{error}");

    // `auth reconcile` adds missing rules and reports them.
    let manifest = paths::repository()
        .join("tests/manifests/read-only-user.yaml")
        .display()
        .to_string();
    let text = k.run(&["auth", "reconcile", "-f", &manifest])?;
    ensure!(text.contains("clusterrole.rbac.authorization.k8s.io/read-only-user reconciled"), "{text}");
    k.run(&["patch", "clusterrole", "read-only-user", "--type=merge", "-p", r#"{"rules": []}"#])?;

    let Outcome { stdout: text, stderr, .. } = k.try_run(&["auth", "reconcile", "-f", &manifest])?;
    ensure!(stderr.contains("missing rules added"), "{text}{stderr}");
    ensure!(can_i(&k, &["list", "pods", "-A", USER])?);
    Ok(())
}
