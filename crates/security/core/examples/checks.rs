//! Benchmarks authorization with ten thousand ACLs: `cargo run --release -p ottla-security-core --example
//! checks`.
//!
//! Every request is authorized, so this cost is added to each Produce and Fetch.
#![expect(clippy::disallowed_methods, reason = "a measurement needs a clock")]

use std::{hint::black_box, net::IpAddr, time::Instant};

use ottla_codec::persisted::metadata::AccessControlEntryRecord as Acl;
use ottla_security_core::{
    Principal,
    acl::{Authorizer, AuthorizerOptions, Operation, Resource},
};

const ACLS: usize = 10_000;
const CHECKS: u32 = 2_000_000;

/// Returns ACLs for 100 users. Each may write to 50 topics, and read 50 prefixes.
fn acls() -> impl Iterator<Item = Acl> {
    (0..ACLS).map(|i| {
        let user = i % 100;
        let at = i / 100;
        let (pattern, operation, name) =
            if at < 50 { (3, 4, format!("orders.{at}.{user}")) } else { (4, 3, format!("team{user}.{at}.")) };
        Acl::default()
            .with_resource_type(2)
            .with_resource_name(name.into())
            .with_pattern_type(pattern)
            .with_principal(format!("User:user{user}").into())
            .with_host("*".into())
            .with_operation(operation)
            .with_permission_type(3)
    })
}

fn main() {
    let start = Instant::now();
    let authorizer = Authorizer::new(AuthorizerOptions::default(), acls());
    println!("{ACLS} ACLs are prepared in {:?}", start.elapsed());
    let user = Principal::user("user42");
    let host = IpAddr::from([10, 0, 0, 1]);
    let cases = [
        ("an exact name", Operation::Write, "orders.17.42", true),
        ("a prefix", Operation::Read, "team42.77.clicks", true),
        ("a denial", Operation::Write, "orders.17.43", false),
    ];
    for (what, operation, topic, expected) in cases {
        let start = Instant::now();
        for _ in 0..CHECKS {
            let verdict =
                authorizer.decide(black_box(&user), host, operation, Resource::topic(black_box(topic)));
            assert_eq!(verdict.allowed, expected);
        }
        println!("{what}: {:?} per check", start.elapsed() / CHECKS);
    }
}
