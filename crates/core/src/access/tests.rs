//! Tests of the access rules.

mod bytes;

use super::*;

/// The hypercube's own namespace.
const HOME: &str = "hcube";
const NOW_MS: u64 = 1_800_000_000_000;

fn parsed<T: std::str::FromStr<Err: std::fmt::Debug>>(text: &str) -> T {
    text.parse().unwrap_or_else(|error| panic!("{text}: {error:?}"))
}

/// Parses words that are separated by spaces.
fn words<T: std::str::FromStr<Err: std::fmt::Debug>, C: FromIterator<T>>(text: &str) -> C {
    text.split_whitespace().map(parsed).collect()
}

fn grant(topics: &str, verbs: &str, to: &str) -> Grant {
    Grant { topics: words(topics), verbs: words(verbs), to: words(to) }
}

fn token(topics: &str, verbs: &str, expires_at_ms: Option<u64>) -> StaticToken {
    StaticToken { sha256: [7; 32], topics: words(topics), verbs: words(verbs), expires_at_ms }
}

fn admitted(namespaces: &str) -> AdmittedNamespaces {
    AdmittedNamespaces::Names(words(namespaces))
}

/// `shop` and `billing` may create topics.
fn rules() -> Access {
    let grants = [
        ("shop/invoices", grant("shop.orders shop.eu-* plain", "subscribe", "billing/invoicer")),
        ("shop/inbox", grant("shop.inbox-*", "create publish", "billing/*")),
        ("shop/everything", grant("*", "publish subscribe create delete", "greedy/*")),
        ("hcube/metrics", grant("metrics.*", "subscribe", "billing/* https://ci.example#repo:acme/*")),
        ("hcube/create", grant("new-* shop.new", "create", "billing/invoicer")),
        ("hcube/nothing", grant("*", "", "billing/* idle/*")),
    ];
    let tokens = [
        ("ci", token("ci.* shop.orders", "publish create", Some(NOW_MS))),
        ("backup", token("*", "subscribe", None)),
        ("useless", token("*", "", None)),
    ];
    Access {
        version: 1,
        namespaces: admitted("shop billing"),
        grants: grants.into_iter().map(|(name, grant)| (parsed(name), grant)).collect(),
        tokens: tokens.into_iter().map(|(name, token)| (parsed(name), token)).collect(),
        quotas: Quotas::default(),
        blocked: words("shop/thief blocked/* hcube/old token:stolen https://ci.example#repo:acme/evil*"),
    }
}

/// The rule or the reason, and the owner of the topic if the decision is positive.
fn code(decision: Result<Allowed, Denied>) -> String {
    match decision {
        Ok(Allowed { rule, owner }) => {
            let rule = match rule {
                Rule::Administrator => "administrator".to_owned(),
                Rule::Home(_) => "home".to_owned(),
                Rule::Owner(_) => "owner".to_owned(),
                Rule::OwnName(_) => "own-name".to_owned(),
                Rule::Grant(name) => format!("grant {name}"),
                Rule::Token(_) => "token".to_owned(),
            };
            format!("{rule}, owner {owner:?}")
        }
        Err(Denied::Blocked(_)) => "blocked".to_owned(),
        Err(Denied::UnknownToken(_)) => "unknown-token".to_owned(),
        Err(Denied::ExpiredToken(_)) => "expired-token".to_owned(),
        Err(Denied::TokenRights { .. }) => "token-rights".to_owned(),
        Err(Denied::NotAdmitted(_)) => "not-admitted".to_owned(),
        Err(Denied::NotGranted { granter, .. }) => format!("not-granted by {}", granter.unwrap_or_default()),
    }
}

/// Asks the rules. `verb` may be `describe`, and `owner` is `-` for a topic that does not exist.
fn decide(access: &Access, home: &str, who: &str, verb: &str, topic: &str, owner: &str) -> String {
    let (who, name): (Identity, Name) = (parsed(who), parsed(topic));
    let topic = TargetTopic { name: &name, owner: (owner != "-").then_some(owner) };
    code(match verb {
        "describe" => access.authorize_describe(home, &who, topic, NOW_MS),
        verb => access.authorize(home, &who, parsed(verb), topic, NOW_MS),
    })
}

/// Identity, verb, topic, its owner, the expected decision.
type Row<'a> = (&'a str, &'a str, &'a str, &'a str, &'a str);

fn check(access: &Access, home: &str, rows: &[Row<'_>]) {
    for &(who, verb, topic, owner, expected) in rows {
        let decision = decide(access, home, who, verb, topic, owner);
        assert_eq!(decision, expected, "{who} {verb} {topic}, owned by {owner:?}");
    }
}

#[test]
fn owners_may_use_their_topics() {
    let rows = [
        // The hypercube's own namespace may use all topics, and does not take them over.
        ("hcube/app", "delete", "plain", "", r#"home, owner """#),
        ("hcube/app", "delete", "shop.orders", "shop", r#"home, owner "shop""#),
        ("hcube/app", "create", "shop.orders", "-", r#"home, owner """#),
        // Others may use their own topics, whatever their names are.
        ("shop/checkout", "publish", "shop.orders", "shop", r#"owner, owner "shop""#),
        ("shop/checkout", "delete", "plain", "shop", r#"owner, owner "shop""#),
        ("shop/checkout", "describe", "plain", "shop", r#"owner, owner "shop""#),
        // A namespace that is no longer admitted keeps its topics.
        ("legacy/app", "subscribe", "legacy.a", "legacy", r#"owner, owner "legacy""#),
        ("legacy/app", "create", "legacy.b", "-", "not-admitted"),
        // Admitted namespaces may create topics that begin with their name and a dot.
        ("shop/checkout", "create", "shop.orders", "-", r#"own-name, owner "shop""#),
        ("shop/checkout", "create", "shop", "-", "not-granted by hcube"),
        ("shop/checkout", "create", "shopping.orders", "-", "not-granted by hcube"),
        ("shop/checkout", "create", "shop-orders", "-", "not-granted by hcube"),
        ("shop/checkout", "create", "Shop.orders", "-", "not-granted by hcube"),
        ("shop/checkout", "create", "billing.orders", "-", "not-granted by billing"),
        // The name of an existing topic gives no rights.
        ("shop/checkout", "describe", "shop.orders", "", "not-granted by hcube"),
        ("shop/checkout", "subscribe", "shop.orders", "billing", "not-granted by billing"),
        ("billing/invoicer", "publish", "shop.orders", "shop", "not-granted by shop"),
        ("https://ci.example#shop", "subscribe", "shop.orders", "shop", "not-granted by shop"),
    ];
    check(&rules(), HOME, &rows);
}

#[test]
fn all_namespaces_can_be_admitted() {
    let access = Access { namespaces: AdmittedNamespaces::All, ..Access::default() };
    let rows = [
        ("any/app", "create", "any.orders", "-", r#"own-name, owner "any""#),
        ("any/app", "create", "other.orders", "-", "not-granted by other"),
        ("any/app", "create", "orders", "-", "not-granted by hcube"),
        ("any/app", "create", ".orders", "-", "not-granted by hcube"),
        ("any/app", "subscribe", "any.orders", "", "not-granted by hcube"),
        ("any/app", "create", "hcube.orders", "-", "not-granted by hcube"),
    ];
    check(&access, HOME, &rows);
}

#[test]
fn grants_apply_to_topics_of_their_namespace() {
    let rows = [
        ("billing/invoicer", "subscribe", "shop.orders", "shop", r#"grant shop/invoices, owner "shop""#),
        ("billing/invoicer", "subscribe", "shop.eu-1", "shop", r#"grant shop/invoices, owner "shop""#),
        ("billing/invoicer", "describe", "shop.eu-1", "shop", r#"grant shop/invoices, owner "shop""#),
        ("billing/invoicer", "subscribe", "shop.us-1", "shop", "not-granted by shop"),
        ("billing/invoicer", "describe", "shop.us-1", "shop", "not-granted by shop"),
        ("billing/invoicer", "publish", "shop.orders", "shop", "not-granted by shop"),
        ("billing/other", "subscribe", "shop.orders", "shop", "not-granted by shop"),
        ("billing/invoicer", "subscribe", "plain", "shop", r#"grant shop/invoices, owner "shop""#),
        // The same names, but other owners.
        ("billing/invoicer", "subscribe", "shop.orders", "", "not-granted by hcube"),
        ("billing/invoicer", "subscribe", "plain", "", "not-granted by hcube"),
        ("billing/invoicer", "subscribe", "plain", "other", "not-granted by other"),
        ("greedy/app", "delete", "shop.orders", "shop", r#"grant shop/everything, owner "shop""#),
        ("greedy/app", "subscribe", "billing.orders", "billing", "not-granted by billing"),
        ("greedy/app", "create", "billing.orders", "-", "not-granted by billing"),
        ("greedy/app", "create", "plain", "-", "not-granted by hcube"),
        ("greedy/app", "subscribe", "hcube.internal", "", "not-granted by hcube"),
        // A created topic belongs to the namespace that gave the right.
        ("billing/any", "create", "shop.inbox-1", "-", r#"grant shop/inbox, owner "shop""#),
        ("billing/invoicer", "create", "new-1", "-", r#"grant hcube/create, owner """#),
        ("billing/invoicer", "create", "shop.new", "-", r#"grant hcube/create, owner """#),
        // The hypercube's own namespace can grant rights to all topics.
        ("billing/any", "subscribe", "metrics.cpu", "", r#"grant hcube/metrics, owner """#),
        ("billing/any", "subscribe", "metrics.cpu", "shop", r#"grant hcube/metrics, owner "shop""#),
        (
            "https://ci.example#repo:acme/a",
            "subscribe",
            "metrics.cpu",
            "",
            r#"grant hcube/metrics, owner """#,
        ),
        ("https://ci.example#repo:other", "subscribe", "metrics.cpu", "", "not-granted by hcube"),
        ("https://evil.example#repo:acme/a", "subscribe", "metrics.cpu", "", "not-granted by hcube"),
        ("idle/app", "describe", "metrics.cpu", "", "not-granted by hcube"),
    ];
    check(&rules(), HOME, &rows);
}

#[test]
fn blocks_override_all_rights() {
    let rows = [
        ("shop/thief", "subscribe", "shop.orders", "shop", "blocked"),
        ("shop/thief2", "subscribe", "shop.orders", "shop", r#"owner, owner "shop""#),
        ("blocked/any", "create", "blocked.a", "-", "blocked"),
        ("hcube/old", "subscribe", "plain", "", "blocked"),
        ("token:stolen", "subscribe", "plain", "", "blocked"),
        ("https://ci.example#repo:acme/evil-1", "describe", "metrics.cpu", "", "blocked"),
    ];
    check(&rules(), HOME, &rows);
}

#[test]
fn tokens_have_only_their_own_rights() {
    let mut access = rules();
    let rows = [
        ("token:ci", "publish", "ci.results", "", "expired-token"),
        ("token:backup", "subscribe", "shop.orders", "shop", r#"token, owner "shop""#),
        ("token:backup", "describe", "plain", "", r#"token, owner """#),
        ("token:backup", "delete", "plain", "", "token-rights"),
        ("token:useless", "describe", "plain", "", "token-rights"),
        ("token:missing", "subscribe", "plain", "", "unknown-token"),
    ];
    check(&access, HOME, &rows);
    access.tokens.get_mut(&parsed::<Name>("ci")).unwrap().expires_at_ms = Some(NOW_MS + 1);
    let rows = [
        ("token:ci", "publish", "ci.results", "", r#"token, owner """#),
        ("token:ci", "create", "ci.new", "-", r#"token, owner """#),
        ("token:ci", "publish", "ci", "", "token-rights"),
        ("token:ci", "subscribe", "ci.results", "", "token-rights"),
    ];
    check(&access, HOME, &rows);
}

#[test]
fn tokens_are_found_by_their_hash() {
    let mut access = rules();
    access.tokens.get_mut(&parsed::<Name>("backup")).unwrap().sha256 = [8; 32];
    let name = |sha256| access.token_by_hash(&sha256).map(|(name, _)| name.as_str());
    assert_eq!((name([8; 32]), name([9; 32])), (Some("backup"), None));
}

/// Outside of Kubernetes, the hypercube has no namespace. No ServiceAccount belongs to it.
#[test]
fn no_identity_belongs_to_an_empty_home() {
    let rows = [
        ("shop/checkout", "subscribe", "plain", "", "not-granted by "),
        ("shop/checkout", "publish", "shop.orders", "shop", r#"owner, owner "shop""#),
        ("hcube/app", "subscribe", "plain", "", "not-granted by "),
        ("billing/any", "subscribe", "metrics.cpu", "", "not-granted by "),
        ("https://ci.example#repo:acme/a", "subscribe", "metrics.cpu", "", "not-granted by "),
        ("token:backup", "subscribe", "plain", "", r#"token, owner """#),
    ];
    check(&rules(), "", &rows);
    // Such an identity cannot be parsed.
    let stranger = Identity::ServiceAccount { namespace: String::new(), name: "app".into() };
    let name: Name = parsed("plain");
    for (home, owner) in [("", Some("")), ("", None), (HOME, Some("")), (HOME, None)] {
        let topic = TargetTopic { name: &name, owner };
        assert!(
            rules().authorize(home, &stranger, Verb::Subscribe, topic, NOW_MS).is_err(),
            "{home} {owner:?}"
        );
    }
}

#[test]
fn texts_are_parsed_and_displayed() {
    let long = |prefix: &str, length| format!("{prefix}{}", "a".repeat(length));
    let subject = "https://token.actions.example/x#repo:acme/app:ref:refs/heads/main#1";
    for text in ["shop/checkout", "a-1/b.c-2", "token:ci", subject, "http://localhost:8080#me"] {
        assert_eq!(parsed::<Identity>(text).to_string(), text);
        assert_eq!(parsed::<Grantee>(text), Grantee::Identity(parsed(text)));
    }
    for text in ["shop/*", "https://ci.example#repo:acme/*", "https://ci.example#*"] {
        let grantee = parsed::<Grantee>(text);
        assert_eq!(grantee.to_string(), text);
        assert!(!matches!(grantee, Grantee::Identity(_)), "{text}");
    }
    let wrong = "/ shop shop/ /app Shop/app shop/App a.b/c shop/a/b shop/a* token: token:a/b token:* #a https://#a \
                 https://a# ftp://a#b https://a * */* */a";
    let too_long = [long("", 64) + "/a", long("a/", 254), long("https://a#", 1024)];
    for text in wrong.split(' ').chain(["", "https://a#b\n"]).chain(too_long.iter().map(String::as_str)) {
        assert!(text.parse::<Identity>().is_err(), "{text}");
        assert!(text.parse::<Grantee>().is_err(), "{text}");
    }
    for (pattern, matching, other) in [
        ("orders", "orders", "orders2"),
        ("orders*", "orders2", "order"),
        ("shop.*", "shop.a", "shop"),
        ("*", "a", ""),
        (".*", ".a", "a"),
        ("..*", "..a", ".a"),
    ] {
        let parsed_pattern = parsed::<TopicPattern>(pattern);
        assert_eq!(parsed_pattern.to_string(), pattern);
        assert!(parsed_pattern.matches(&parsed(matching)), "{pattern} {matching}");
        assert!(other.parse().map_or(true, |other| !parsed_pattern.matches(&other)), "{pattern} {other}");
    }
    for text in ["", "a*b", "**", "a b", ".", "..", "a/*"] {
        assert!(text.parse::<TopicPattern>().is_err(), "{text}");
    }
    for verb in Verb::ALL {
        assert_eq!(parsed::<Verb>(verb.as_str()), verb);
    }
    assert!("Publish".parse::<Verb>().is_err());
}

#[test]
fn changes_are_applied_once() {
    let mut access = Access::default();
    let (namespaces, grants) = (admitted("shop"), rules().grants);
    let policy = AccessChange::SetPolicy { namespaces, grants, quotas: Quotas::default() };
    let put = AccessChange::PutToken { name: parsed("ci"), token: token("*", "publish", None) };
    let block = AccessChange::Block { identity: parsed("shop/*") };
    for (version, change) in (1..).zip([policy, put, block]) {
        assert_eq!(access.apply(change.clone()), Ok(version));
        assert_eq!(access.apply(change), Ok(version), "a repeated change has no effect");
    }
    assert_eq!((access.grants.len(), access.tokens.len(), access.blocked.len()), (6, 1, 1));
    assert!(access.is_blocked(&parsed("shop/checkout")));
    // Only the same text removes a block.
    assert_eq!(access.apply(AccessChange::Unblock { identity: parsed("shop/checkout") }), Ok(3));
    assert_eq!(access.apply(AccessChange::Unblock { identity: parsed("shop/*") }), Ok(4));
    assert_eq!(access.apply(AccessChange::RemoveToken { name: parsed("ci") }), Ok(5));
    let (namespaces, grants) = (AdmittedNamespaces::default(), BTreeMap::new());
    let policy = AccessChange::SetPolicy { namespaces, grants, quotas: Quotas::default() };
    assert_eq!(access.apply(policy), Ok(6));
    assert_eq!(access, Access { version: 6, ..Access::default() });
}

#[test]
fn quotas_of_a_tenant_precede_the_default() {
    let quota = |topics, requests_per_second| Quota { topics, requests_per_second, ..Quota::default() };
    let tenants = [("shop", quota(Some(5), None)), ("", quota(Some(9), None))];
    let tenants = tenants.into_iter().map(|(name, quota)| (name.to_owned(), quota)).collect();
    let quotas = Quotas { default: quota(Some(2), Some(7)), tenants };
    let of = |tenant| (quotas.of(tenant).topics, quotas.of(tenant).requests_per_second);
    assert_eq!(of("shop"), (Some(5), Some(7)));
    assert_eq!(of("billing"), (Some(2), Some(7)));
    assert_eq!(of(""), (Some(9), None), "the default does not apply to the hypercube's own namespace");
    assert_eq!(Quotas::default().of(""), Quota::default());
    let default = Quotas::default().of("shop");
    assert!(
        default.topics.is_some() && default.partitions.is_some() && default.requests_per_second.is_none()
    );
}

/// Applies changes until one is rejected. Returns the number of accepted ones.
fn fill(access: &mut Access, change: impl Fn(usize) -> AccessChange) -> usize {
    (0..).take_while(|number| access.apply(change(*number)).is_ok()).count()
}

#[test]
fn size_is_limited_and_identities_can_still_be_blocked() {
    use crate::limits::{ACCESS_BYTES_MAX, BLOCKS_BYTES_RESERVED};

    let mut access = Access::default();
    let name = |number| parsed::<Name>(&format!("{number:0>200}"));
    let topics = |count| vec!["a".repeat(250); count].join(" ");
    let large = |count| token(&topics(count), "publish", None);
    let tokens = fill(&mut access, |number| AccessChange::PutToken { name: name(number), token: large(100) });
    assert!(tokens > 10, "{tokens}");
    let full = access.clone();
    assert!(access.encoded_bytes() <= ACCESS_BYTES_MAX - BLOCKS_BYTES_RESERVED);
    assert!(access.apply(AccessChange::PutToken { name: name(0), token: large(200) }).is_err());
    assert_eq!(access, full, "a rejected change has no effect");

    let blocks =
        fill(&mut access, |number| AccessChange::Block { identity: parsed(&format!("a/{number:0>250}")) });
    assert!(blocks >= BLOCKS_BYTES_RESERVED / 256, "{blocks}");
    assert!(access.encoded_bytes() <= ACCESS_BYTES_MAX);
    // Above the limit for all other changes, the rules can still become smaller.
    assert!(access.apply(AccessChange::PutToken { name: name(0), token: large(99) }).is_ok());
    assert!(access.apply(AccessChange::RemoveToken { name: name(1) }).is_ok());
    assert!(access.apply(AccessChange::Unblock { identity: parsed(&format!("a/{:0>250}", 0)) }).is_ok());
}
