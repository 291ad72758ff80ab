//! Benchmarks the per-request cost of API Priority and Fairness: classification and queuing.

use std::hint::black_box;

use criterion::{Criterion, criterion_group, criterion_main};
use kuorum_fairness::spec::{FlowSchema, PriorityLevel};
use kuorum_fairness::{Fairness, Reason, RequestType, Ticket, Work, bootstrap};
use kuorum_schema::json;
use kuorum_schema::request::{Attributes, User};

fn levels() -> Vec<PriorityLevel> {
    let levels = bootstrap::priority_levels();
    levels
        .iter()
        .map(|level| PriorityLevel::from_json(&level.object).expect("a bootstrap object"))
        .collect()
}

/// Returns the bootstrap schemas plus `extra` schemas for other users.
fn schemas(extra: usize) -> Vec<FlowSchema> {
    let tenant_schema = |i: usize| {
        json!({"metadata": {"name": format!("tenant-{i}")}, "spec": {
            "matchingPrecedence": 1000 + i, "priorityLevelConfiguration": {"name": "workload-low"},
            "rules": [{
                "subjects": [{"kind": "User", "user": {"name": format!("tenant-{i}")}}],
                "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"]}],
            }],
        }})
    };

    let defaults = bootstrap::flow_schemas();
    let objects = defaults
        .iter()
        .map(|schema| schema.object.clone())
        .chain((0..extra).map(tenant_schema));
    objects
        .map(|object| FlowSchema::from_json(&object).expect("a valid object"))
        .collect()
}

fn fairness(extra: usize) -> Fairness<()> {
    let fairness = Fairness::new(600);
    fairness.configure(0, levels(), schemas(extra));
    fairness
}

/// Returns a request that only the last schemas match.
fn request(user: &User) -> Attributes<'_> {
    Attributes {
        user,
        verb: "get",
        is_resource: true,
        path: "/api/v1/namespaces/default/configmaps/a",
        resource: "configmaps",
        namespace: "default",
        ..Default::default()
    }
}

fn bench(c: &mut Criterion) {
    let groups: Vec<String> = ["dev", "ops", "team-blue", "system:authenticated"]
        .iter()
        .map(|group| group.to_string())
        .collect();
    let user = User::new("jane@example.com", &groups);
    for extra in [0, 1000] {
        let fairness = fairness(extra);
        c.bench_function(&format!("classify among {} schemas", 11 + extra), |b| {
            b.iter(|| fairness.classify(black_box(&request(&user))))
        });
    }

    let fairness = fairness(0);
    let mut now = 0;
    for (label, groups) in [("seat free", groups.clone()), ("exempt", vec!["system:masters".to_owned()])] {
        let user = User::new("jane@example.com", &groups);
        c.bench_function(&format!("classify, arrive, leave: {label}"), |b| {
            b.iter(|| {
                now += 1000;
                let flow = fairness.classify(&request(&user)).expect("a flow");
                let ticket = flow.arrive(now, Work::ONE, "jane@example.com", ()).expect("a seat");
                ticket.leave(now, Reason::Cancelled, RequestType::Regular)
            })
        });
    }

    // A saturated level with 100 waiting flows. Each iteration finishes one request, dispatches the next and queues
    // another.
    let flow = fairness.classify(&request(&user)).expect("a flow");
    let user = |n: u64| format!("user-{}", n % 100);
    let mut arrived = 0;
    let mut tickets: Vec<Ticket<()>> = Vec::new();
    while arrived < 2000 {
        tickets.extend(flow.arrive(now, Work::ONE, &user(arrived), ()).ok());
        arrived += 1;
    }

    let waker = std::task::Waker::noop();
    c.bench_function("leave, dispatch and arrive among 100 waiting flows", |b| {
        b.iter(|| {
            now += 1000;
            arrived += 1;
            let at = tickets
                .iter_mut()
                .position(|ticket| ticket.poll(now, waker))
                .expect("an executing request");
            tickets.swap_remove(at).leave(now, Reason::Cancelled, RequestType::Regular);
            tickets.extend(flow.arrive(now, Work::ONE, &user(arrived), ()).ok());
        })
    });
}

criterion_group!(benches, bench);
criterion_main!(benches);
