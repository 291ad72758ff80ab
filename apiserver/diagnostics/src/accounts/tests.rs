use kuorum_proto::REPORT_BYTES_MAX;
use prost::Message;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::cost::Dimension;

pub const SUCCESS: RequestCost<'static> = RequestCost {
    code: 200,
    written_bytes: 0,
    created_bytes: 0,
    namespace: "",
    target: None,
};

pub fn pods<'a>(user: &'a str, user_agent: &'a str, verb: &'a str) -> KeyParts<'a> {
    KeyParts {
        user,
        user_agent: user_agent.as_bytes(),
        verb,
        group: "",
        resource: "pods",
        subresource: "",
    }
}

fn total(window: &Costs, dimension: Dimension) -> u64 {
    window.table.rows().map(|(_, cost)| dimension.of(cost)).sum()
}

#[test]
fn a_flood_of_names_is_bounded_loses_no_cost_and_hides_no_heavy_client() {
    for seed in 0..3 {
        let mut random = StdRng::seed_from_u64(seed);
        let accounts = Accounts::default();
        for request in 0..12_000 {
            let invented = format!("{request}{}", "é".repeat(100));
            let (key, micros) = match random.random_range(0..100) {
                0 => (pods("steady", "agent", "list"), 500),
                1..30 => (pods("disguised", &invented, "get"), 100),
                _ => (pods(&invented, &invented, "get"), 100),
            };
            let account = accounts.account(key);
            account.add_request(&SUCCESS);
            account.add_cpu(Duration::from_micros(micros));

            assert!(accounts.live.read().by_hash.len() < 2 * NEW_ACCOUNTS_MAX);
            if request % 5000 == 0 {
                accounts.tick();
            }
        }

        let minute = accounts.windows().minute;
        assert_eq!(total(&minute, Dimension::Requests), 12_000);
        let table = minute.table;
        let users: Vec<_> = table.clients(Dimension::Cpu).iter().map(|client| client.user).take(3).collect();
        assert_eq!(users, ["(others)", "disguised", "steady"], "seed {seed}");
    }
}

#[test]
fn the_largest_report_fits_its_limit() {
    let mut random = StdRng::seed_from_u64(0);
    let accounts = Accounts::default();
    let text = |number: u32| format!("{number}{}", "x".repeat(1000));
    for client in 0..3000 {
        let name = text(client);
        let account = accounts.account(KeyParts { resource: &name, ..pods(&name, &name, "deletecollection") });
        account.add_cpu(Duration::from_secs(random.random_range(1..1000)));
        account.add_sent(random.random_range(1..1 << 40));
        for item in 0..4 {
            account.add_request(&RequestCost {
                code: if random.random_bool(0.5) {
                    random.random_range(400..600)
                } else {
                    200
                },
                written_bytes: random.random_range(1..1 << 30),
                created_bytes: 1,
                namespace: &text(item),
                target: Some(Target::new(&text(item), ())),
            });
        }
    }

    let Windows { minute, five_minutes } = accounts.windows();
    assert!(minute.to_wire().encoded_len() + five_minutes.to_wire().encoded_len() < REPORT_BYTES_MAX * 3 / 4);
}

#[test]
fn a_cost_leaves_each_window_after_its_time() {
    let accounts = Accounts::default();
    accounts.account(pods("alice", "agent", "get")).add_request(&SUCCESS);
    let requests_after = |ticks| {
        (0..ticks).for_each(|_| drop(accounts.tick()));
        let Windows { minute, five_minutes } = accounts.windows();
        [total(&minute, Dimension::Requests), total(&five_minutes, Dimension::Requests)]
    };
    assert_eq!(requests_after(12), [1, 1]);
    assert_eq!(requests_after(1), [0, 1]);
    assert_eq!(requests_after(47), [0, 1]);
    assert_eq!(requests_after(1), [0, 0]);
}

#[test]
fn a_watch_counts_once_while_it_is_open_and_is_charged_across_ticks() {
    let accounts = Accounts::default();
    let account = accounts.account(pods("alice", "agent", "watch"));
    let watch = account.open_watch(Target::new("/api/v1/pods", ()));
    for _ in 0..3 {
        accounts.tick();
        account.add_sent(100);
    }

    let minute = accounts.windows().minute;
    assert_eq!([total(&minute, Dimension::Watches), total(&minute, Dimension::Sent)], [1, 300]);

    drop(watch);
    drop(account);
    assert_eq!(total(&accounts.windows().minute, Dimension::Watches), 0);
    assert!(accounts.live.read().by_hash.is_empty());
}
