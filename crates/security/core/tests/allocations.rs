//! Verifies that ACL checks do not allocate, because they run for every Produce and Fetch.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
    net::IpAddr,
};

use ottla_codec::persisted::metadata::AccessControlEntryRecord as Acl;
use ottla_security_core::{
    Principal,
    acl::{Authorizer, AuthorizerOptions, Operation, Resource, ResourceKind},
};

/// Counts the bytes that this thread allocates, including those that it frees again.
struct Counting;

thread_local! {
    static ALLOCATED: Cell<usize> = const { Cell::new(0) };
}

// SAFETY: every call is passed to the system's allocator unchanged. The counter is a thread-local integer
// that needs neither allocation nor destructor.
#[expect(
    unsafe_code,
    reason = "the allocator interface is unsafe, and counting allocations has no other way"
)]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED.set(ALLOCATED.get() + layout.size());
        // SAFETY: the caller guarantees the same conditions.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller guarantees the same conditions.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Returns 10,000 ACLs for 100 users. Each may write to 49 topics and read 50 prefixes. One prefix is denied.
fn acls() -> impl Iterator<Item = Acl> {
    (0..10_000).map(|i| {
        let user = i % 100;
        let at = i / 100;
        let (name, pattern, operation, permission) = match at {
            0 => (format!("team{user}.77.secret"), 4, Operation::Read, 2),
            1..50 => (format!("orders.{at}.{user}"), 3, Operation::Write, 3),
            _ => (format!("team{user}.{at}."), 4, Operation::Read, 3),
        };
        Acl::default()
            .with_resource_type(ResourceKind::Topic as i8)
            .with_resource_name(name.into())
            .with_pattern_type(pattern)
            .with_principal(format!("User:user{user}").into())
            .with_host(["*", "10.0.0.1", "10.0.0.0/8"][at % 3].into())
            .with_operation(operation as i8)
            .with_permission_type(permission)
    })
}

#[test]
fn allocates_nothing_when_it_allows_or_denies() {
    let options = AuthorizerOptions { super_users: vec!["User:root".into()], allows_without_acls: false };
    let authorizer = Authorizer::new(options, acls());
    let [user, root, stranger] = ["user42", "root", "eve"].map(Principal::user);
    let host = IpAddr::from([10, 0, 0, 1]);
    let cases = [
        (&user, Operation::Write, "orders.17.42", true),
        (&user, Operation::Describe, "orders.16.42", true),
        (&user, Operation::Read, "team42.77.clicks", true),
        (&user, Operation::Read, "team42.77.secrets", false),
        (&user, Operation::Write, "orders.17.43", false),
        (&user, Operation::Write, "unknown", false),
        (&root, Operation::Write, "unknown", true),
        (&stranger, Operation::Write, "orders.17.42", false),
    ];
    let before = ALLOCATED.get();
    assert!(before > 0, "the allocator counts");
    for (client, operation, topic, expected) in cases {
        assert_eq!(
            authorizer.decide(client, host, operation, Resource::topic(topic)).allowed,
            expected,
            "{topic}"
        );
    }
    for (client, expected) in [(&user, true), (&root, true), (&stranger, false)] {
        assert_eq!(authorizer.allows_any(client, host, Operation::Write, ResourceKind::Topic), expected);
    }
    assert_eq!(ALLOCATED.get(), before);
}
