//! The guards. One that denies has the failure policy that would let a request pass, and one that allows has none.

use kuorum_apiserver_options::Config;
use kuorum_schema::features::Release;
use kuorum_schema::{Value, json};

use super::backend::Backend;
use super::requests::{MUTATED, RBAC, create_objects};
use crate::admission_edge_cases::{ADMISSION, rule};
use crate::custom_resources::{create_crd, widget_crd};
use crate::harness::{Server, emulating};

/// The headers of a client. Without any, it is the administrator.
pub type Credentials = Vec<(&'static str, String)>;

pub struct Guard {
    pub name: &'static str,
    /// A request that the guard decides, with the healthy server's status code and whether the outcome is marked.
    pub example: (&'static str, (u16, bool)),
    /// Whether that request calls a webhook.
    pub has_queue: bool,
    client: Client,
    configure: fn(&mut Config, &Backend),
    /// The objects that put the guard in force, with the plural of their kind.
    objects: fn(&Backend) -> Vec<(&'static str, Value)>,
}

enum Client {
    Token(&'static str),
    ServiceAccount,
    Oidc,
    /// Has no permissions from RBAC.
    Node,
}

/// True only according to the authorization webhook that allows everything.
const IS_BANNED: &str = "authorizer.group('').resource('users').check('ban').allowed()";
const PLAIN: Guard = Guard {
    name: "static token and RBAC",
    example: ("escalate", (403, false)),
    has_queue: false,
    client: Client::Token("alice-token"),
    configure: |_, _| {},
    objects: |_| Vec::new(),
};
const WEBHOOK: Guard = Guard { has_queue: true, example: ("create", (403, false)), ..PLAIN };
const WITH_AUTHORIZER: Guard = Guard {
    configure: |config, backend| authorize(config, backend, "allow", ["RBAC", "Webhook"]),
    ..WEBHOOK
};
const GET: (&str, (u16, bool)) = ("get", (200, false));

pub const GUARDS: &[Guard] = &[
    PLAIN,
    Guard {
        name: "service account token",
        example: GET,
        client: Client::ServiceAccount,
        ..PLAIN
    },
    Guard {
        name: "bootstrap token",
        example: GET,
        client: Client::Token("abcdef.0123456789abcdef"),
        ..PLAIN
    },
    Guard {
        name: "OIDC",
        example: GET,
        client: Client::Oidc,
        configure: trust_issuer,
        ..PLAIN
    },
    Guard {
        name: "token webhook",
        example: GET,
        client: Client::Token("opaque"),
        configure: |config, backend| {
            config.authentication.authentication_token_webhook_config_file = Some(backend.kubeconfig("authenticate"));
        },
        ..WEBHOOK
    },
    Guard {
        name: "Node authorizer and NodeRestriction",
        example: GET,
        client: Client::Node,
        ..PLAIN
    },
    Guard {
        name: "authorization webhook before RBAC",
        example: ("get", (403, false)),
        configure: |config, backend| authorize(config, backend, "deny", ["Webhook", "RBAC"]),
        ..WEBHOOK
    },
    Guard {
        name: "authorization webhook after RBAC",
        example: ("self access review", (201, true)),
        ..WITH_AUTHORIZER
    },
    Guard {
        name: "image policy",
        example: ("create pod", (403, false)),
        configure: review_images,
        ..WEBHOOK
    },
    Guard {
        name: "mutating webhook",
        objects: |backend| webhook(backend, "mutatingwebhookconfigurations", "true"),
        ..WEBHOOK
    },
    Guard {
        name: "validating webhook",
        objects: |backend| webhook(backend, "validatingwebhookconfigurations", "true"),
        ..WEBHOOK
    },
    Guard {
        name: "match condition with an authorizer check",
        objects: |backend| webhook(backend, "validatingwebhookconfigurations", IS_BANNED),
        ..WITH_AUTHORIZER
    },
    Guard {
        name: "validating policy with an authorizer check",
        example: ("create", (422, false)),
        objects: |_| validating_policy(rule("*", "*/*"), &format!("!{IS_BANNED}"), "Ignore"),
        ..WITH_AUTHORIZER
    },
    Guard {
        name: "mutating policy with an authorizer check",
        example: ("create", (201, true)),
        objects: mutating_policy,
        ..WITH_AUTHORIZER
    },
    Guard {
        name: "policy for a version that needs conversion",
        example: ("create custom resource", (422, false)),
        objects: |_| {
            let mut rule = rule("*", "widgets");
            rule["apiVersions"] = json!(["v2"]);
            validating_policy(rule, "false", "Ignore")
        },
        ..WEBHOOK
    },
    Guard {
        name: "policy with a missing parameter",
        example: ("create", (201, false)),
        objects: optional_parameter,
        ..PLAIN
    },
];

impl Guard {
    pub fn config(&self, backend: &Backend) -> Config {
        // In this release, webhooks also see reviews. Without seats, only a webhook's queue limits a burst.
        let mut config = Config {
            authorization_mode: vec!["Node".into(), "RBAC".into()],
            enable_admission_plugins: vec!["NodeRestriction".into(), "OwnerReferencesPermissionEnforcement".into()],
            service_account_signing_key_file: Some(backend.file("key.pem", backend.key_pem())),
            enable_priority_and_fairness: false,
            max_requests_inflight: 0,
            max_mutating_requests_inflight: 0,
            ..emulating(Release::new(36))
        };
        config.authentication.enable_bootstrap_token_auth = true;
        (self.configure)(&mut config, backend);
        config
    }

    /// Creates all objects, and returns the credentials of the client.
    pub async fn install(&self, server: &Server, backend: &Backend) -> Credentials {
        create_objects(server).await;
        define_widgets(server, backend).await;
        let credentials = self.client.prepare(server, backend).await;
        for (plural, object) in (self.objects)(backend) {
            server.post(&format!("{ADMISSION}/{plural}"), &object).await.is(201);
        }
        credentials
    }
}

impl Client {
    async fn prepare(&self, server: &Server, backend: &Backend) -> Credentials {
        let token = match self {
            Client::Node => {
                return vec![
                    ("impersonate-user", "system:node:n".into()),
                    ("impersonate-group", "system:nodes".into()),
                ];
            }
            Client::Token(token) => {
                let data = json!({"token-id": "abcdef", "token-secret": "0123456789abcdef", "usage-bootstrap-authentication": "true"});
                let secret = json!({"metadata": {"name": "bootstrap-token-abcdef"}, "type": "bootstrap.kubernetes.io/token", "stringData": data});
                server.post("/api/v1/namespaces/kube-system/secrets", &secret).await.is(201);
                token.to_string()
            }
            Client::ServiceAccount => {
                let issued = server
                    .post("/api/v1/namespaces/default/serviceaccounts/robot/token", &json!({"spec": {}}))
                    .await;
                issued.is(201).json()["status"]["token"].as_str().unwrap().to_owned()
            }
            Client::Oidc => {
                server.app.authenticator.tokens.oidc.load_full()[0].initialize().await;
                backend.sign(&json!({"iss": backend.server.url, "aud": "a", "sub": "bob", "exp": u32::MAX}))
            }
        };
        grant_usual_verbs(server).await;
        vec![("authorization", format!("Bearer {token}"))]
    }
}

/// Allows each request itself, but none of the further permissions that some need.
async fn grant_usual_verbs(server: &Server) {
    let all_but_update = ["get", "list", "watch", "create", "patch", "delete", "deletecollection"];
    let rules = json!([
        {"apiGroups": ["*"], "resources": ["*"], "verbs": all_but_update},
        {"apiGroups": ["*"], "resources": ["configmaps", "leases"], "verbs": ["update"]},
    ]);

    let binding = json!({
        "metadata": {"name": "usual"}, "roleRef": {"kind": "ClusterRole", "name": "usual"},
        "subjects": [{"kind": "Group", "name": "system:authenticated"}],
    });
    server
        .post(&format!("{RBAC}/clusterroles"), &json!({"metadata": {"name": "usual"}, "rules": rules}))
        .await
        .is(201);
    server.post(&format!("{RBAC}/clusterrolebindings"), &binding).await.is(201);
}

async fn define_widgets(server: &Server, backend: &Backend) {
    let mut crd = widget_crd(json!({"type": "object"}));
    let mut second = crd["spec"]["versions"][0].clone();
    second["name"] = "v2".into();
    second["storage"] = false.into();
    crd["spec"]["versions"].as_array_mut().unwrap().push(second);
    let webhook = json!({"conversionReviewVersions": ["v1"], "clientConfig": backend.client_config("convert")});
    crd["spec"]["conversion"] = json!({"strategy": "Webhook", "webhook": webhook});
    create_crd(server, &crd).await;
}

fn trust_issuer(config: &mut Config, backend: &Backend) {
    let issuer = json!({"url": backend.server.url, "audiences": ["a"], "certificateAuthority": backend.server.ca_pem});
    let jwt = json!({"issuer": issuer, "claimMappings": {"username": {"claim": "sub", "prefix": ""}}});
    let file = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": [jwt]});
    config.authentication.authentication_config = Some(backend.file("authentication.json", file));
}

fn authorize(config: &mut Config, backend: &Backend, path: &str, modes: [&str; 2]) {
    config.authorization_mode = modes.map(str::to_owned).to_vec();
    config.authorization.authorization_webhook_config_file = Some(backend.kubeconfig(path));
}

fn review_images(config: &mut Config, backend: &Backend) {
    let policy =
        json!({"imagePolicy": {"kubeConfigFile": backend.kubeconfig("images").to_str(), "defaultAllow": true}});
    let file = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration",
        "plugins": [{"name": "ImagePolicyWebhook", "configuration": policy}],
    });
    config.enable_admission_plugins.push("ImagePolicyWebhook".into());
    config.admission_control_config_file = Some(backend.file("admission.json", file));
}

fn webhook(backend: &Backend, plural: &'static str, condition: &str) -> Vec<(&'static str, Value)> {
    let webhook = json!({
        "name": "deny.example.com", "clientConfig": backend.client_config("admit"), "rules": [rule("*", "*/*")],
        "matchConditions": [{"name": "c", "expression": condition}], "failurePolicy": "Ignore", "timeoutSeconds": 30,
        "sideEffects": "None", "admissionReviewVersions": ["v1"],
    });
    vec![(plural, json!({"metadata": {"name": "deny"}, "webhooks": [webhook]}))]
}

fn with_spec(spec: Value) -> Value {
    json!({"metadata": {"name": "p"}, "spec": spec})
}

fn validating_policy(rule: Value, expression: &str, failure_policy: &str) -> Vec<(&'static str, Value)> {
    let policy = json!({
        "failurePolicy": failure_policy, "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": expression}],
    });
    let binding = json!({"policyName": "p", "validationActions": ["Deny"]});
    vec![("validatingadmissionpolicies", with_spec(policy)), ("validatingadmissionpolicybindings", with_spec(binding))]
}

fn optional_parameter(_: &Backend) -> Vec<(&'static str, Value)> {
    let mut objects = validating_policy(rule("*", "configmaps"), "false", "Fail");
    objects[0].1["spec"]["paramKind"] = json!({"apiVersion": "v1", "kind": "Secret"});
    objects[1].1["spec"]["paramRef"] = json!({"name": "missing", "parameterNotFoundAction": "Allow"});
    objects
}

fn mutating_policy(_: &Backend) -> Vec<(&'static str, Value)> {
    let expression = format!("Object{{metadata: Object.metadata{{annotations: {{'{MUTATED}': 'yes'}}}}}}");
    let policy = json!({
        "failurePolicy": "Ignore", "reinvocationPolicy": "Never",
        "matchConstraints": {"resourceRules": [rule("CREATE", "*"), rule("UPDATE", "*")]},
        "matchConditions": [{"name": "c", "expression": IS_BANNED}],
        "mutations": [{"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}}],
    });
    let binding = json!({"policyName": "p"});
    vec![("mutatingadmissionpolicies", with_spec(policy)), ("mutatingadmissionpolicybindings", with_spec(binding))]
}
