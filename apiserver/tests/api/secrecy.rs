//! What a webhook or policy says about a Secret reaches the client that has sent it, and nobody else.

use base64::prelude::{BASE64_STANDARD, Engine};
use kuorum_apiserver_state::loopback::Client;
use kuorum_apiserver_testing::https::{MockResponses, TestServer};
use kuorum_apiserver_testing::log::logged;
use kuorum_schema::{Value, json};

use crate::admission_edge_cases::{ADMISSION, rule};
use crate::audit::{AuditedServer, audited};
use crate::encryption::SECRETS;
use crate::harness::{CONFIG_MAPS, Server};

/// It is valid Base64, so it suits a Secret and a ConfigMap alike.
const PASSWORD: &str = "hunter22";
const AUDIT_POLICY: &str = "omitStages: [RequestReceived]
rules: [{level: Metadata, verbs: [create], resources: [{resources: [secrets, configmaps]}]}]";

/// The ways in which a webhook can quote the object.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Quote {
    ErrorPage,
    ErrorStatus,
    WrongUid,
    Denial,
}

impl Quote {
    const ALL: [Quote; 4] = [Quote::ErrorPage, Quote::ErrorStatus, Quote::WrongUid, Quote::Denial];

    fn respond(self, review: &Value) -> (u16, String) {
        let request = &review["request"];
        let text = format!("cannot use {}", request["object"]["data"]["k"].as_str().unwrap());
        let response = match self {
            Quote::ErrorPage => return (403, text),
            Quote::ErrorStatus => return (400, json!({"message": text}).to_string()),
            Quote::WrongUid => json!({"uid": text, "allowed": true}),
            Quote::Denial => json!({"uid": request["uid"], "status": {"message": text, "reason": text}}),
        };
        (200, json!({"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response}).to_string())
    }
}

/// What each party has learned from the create of an object with the [`PASSWORD`].
struct Texts {
    client: String,
    audit: String,
    controller: String,
}

async fn create(audited: &AuditedServer, collection: &str) -> Texts {
    let object = json!({"metadata": {"generateName": "o"}, "data": {"k": PASSWORD}});
    let client = audited.server.post(collection, &object).await.message();
    let audit = audited.take_one().to_string();
    let failure = Client::new(audited.server.app.clone()).post(collection, &object).await.err();
    Texts {
        client,
        audit,
        controller: failure.map(|error| error.to_string()).unwrap_or_default(),
    }
}

async fn add(server: &Server, plural: &str, mut object: Value) {
    object["metadata"] = json!({"name": "guard"});
    server.post(&format!("{ADMISSION}/{plural}"), &object).await.is(201);
}

/// Also returns the log, and the failure that the front-end would report about the webhook.
fn create_with_webhook(collection: &str, quote: Quote, failure_policy: &str) -> (Texts, String, String) {
    let resource = collection.rsplit('/').next().unwrap();
    let name = format!("{resource}.{quote:?}.{failure_policy}.example.com").to_lowercase();
    let scenario = async {
        let audited = audited(AUDIT_POLICY).await;
        let backend = TestServer::start(MockResponses::default()).await;
        backend.responses.set_handler("/", move |review| quote.respond(review));
        let webhook = json!({
            "name": name, "rules": [rule("CREATE", resource)], "failurePolicy": failure_policy,
            "clientConfig": {"url": format!("{}/", backend.url), "caBundle": BASE64_STANDARD.encode(&backend.ca_pem)},
            "sideEffects": "None", "admissionReviewVersions": ["v1"], "timeoutSeconds": 30,
        });
        add(&audited.server, "validatingwebhookconfigurations", json!({"webhooks": [webhook]})).await;
        create(&audited, collection).await
    };

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (texts, log) = logged(|| runtime.block_on(scenario));
    let problems = kuorum_platform::problems::of_background().into_iter();
    let reported = problems
        .map(|problem| problem.to_string())
        .find(|problem| problem.contains(&name));
    (texts, log, reported.unwrap_or_default())
}

#[test]
fn a_webhook_that_rejects_a_request_quotes_a_secret_only_to_its_client() {
    for (collection, is_public) in [(SECRETS, false), (CONFIG_MAPS, true)] {
        for quote in Quote::ALL {
            let (texts, log, _) = create_with_webhook(collection, quote, "Fail");
            assert!(texts.client.contains(PASSWORD), "{quote:?}: {}", texts.client);
            assert!(texts.controller.contains(".example.com"), "{quote:?}: {}", texts.controller);
            for text in [texts.audit, texts.controller] {
                assert_eq!(text.contains(PASSWORD), is_public, "{quote:?}: {text}");
            }
            assert_eq!(log.contains(PASSWORD), is_public && quote != Quote::Denial, "{quote:?}: {log}");
        }
    }
}

#[test]
fn a_webhook_that_fails_open_is_reported_without_a_secret() {
    for (collection, is_public) in [(SECRETS, false), (CONFIG_MAPS, true)] {
        for quote in [Quote::ErrorPage, Quote::WrongUid] {
            let (_, log, reported) = create_with_webhook(collection, quote, "Ignore");
            for text in [log, reported] {
                assert!(text.contains("failurePolicy Ignore"), "{quote:?}: {text}");
                assert_eq!(text.contains(PASSWORD), is_public, "{quote:?}: {text}");
            }
        }
    }
}

#[tokio::test]
async fn a_policy_quotes_a_secret_that_is_its_parameter_only_to_the_client() {
    let audited = audited(AUDIT_POLICY).await;
    let server = &audited.server;
    server
        .post(SECRETS, &json!({"metadata": {"name": "p"}, "stringData": {"k": PASSWORD}}))
        .await
        .is(201);
    audited.take_one();

    let policy = json!({
        "paramKind": {"apiVersion": "v1", "kind": "Secret"},
        "matchConstraints": {"resourceRules": [rule("CREATE", "configmaps")]},
        "validations": [{"expression": "false", "messageExpression": "'quoted ' + string(params.data.k)"}],
    });
    add(server, "validatingadmissionpolicies", json!({"spec": policy})).await;
    let parameter = json!({"name": "p", "namespace": "default", "parameterNotFoundAction": "Deny"});
    let binding = json!({"policyName": "guard", "validationActions": ["Deny"], "paramRef": parameter});
    add(server, "validatingadmissionpolicybindings", json!({"spec": binding})).await;

    let texts = create(&audited, CONFIG_MAPS).await;
    assert!(texts.client.contains("denied request: quoted "), "{}", texts.client);
    for text in [texts.audit, texts.controller] {
        assert!(text.contains("denied request") && !text.contains("quoted"), "{text}");
    }
}
