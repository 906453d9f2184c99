"""Compares tokens, users, ACLs and quotas with the model, through HTTP, the command and Kafka's protocol."""

from collections.abc import Iterable
from functools import partial
from typing import Any

from confluent_kafka.admin import (  # type: ignore[attr-defined]  # documented, but not in __all__
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    ResourcePatternType,
    ResourceType,
)
from context import Context
from kafka_driver import Kafka
from model import Accounts, Acl
from outcomes import expect

RIGHTS = ("publish", "subscribe", "observe")
PATTERNS = ("in", "out")


def own(c: Context, by_name: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in by_name.items() if c.prefix in name}


def tokens(c: Context) -> None:
    right = c.model.accounts.tokens
    for listed in c.http.administer("GET", "/v1/access")["tokens"], c.cluster.command("token", "list")[0]:
        found = {name: token["expires_at_ms"] for name, token in own(c, listed).items()}
        expect("tokens and their expiry", found, {name: token.expires_at_ms for name, token in right.items()})
    for name, token in right.items():
        headers = {"authorization": f"Bearer {token.secret}"}
        status = c.http.call("describeAccess", headers=headers)
        expect("secrets of a token", [it["token"] for it in status["secrets"]], [name])
        described = status.get("token_rights", {}).get(name, {})
        expect("described rights", {(verb, topic) for verb, topics in described.items() for topic in topics}, token.rights)
        pairs = [(verb, topic) for verb in RIGHTS for topic in PATTERNS]
        allowed = {it for it in pairs if c.http.call("checkAccess", query={"verb": it[0], "topic": it[1]}, headers=headers)["allowed"]}
        expect("effective rights", allowed, token.rights)


def users(c: Context) -> None:
    accounts = c.model.accounts
    mechanisms = {f"User:{name}": sorted(passwords) for name, passwords in accounts.passwords.items()}
    administrator = {"authorization": f"Bearer {c.cluster.token('administrator')}"}
    for listed in c.http.call("listUsers", headers=administrator), c.cluster.command("user", "list")[0]:
        found = own(c, listed["users"])
        expect("users", {name: sorted(user["mechanisms"]) for name, user in found.items() if user["mechanisms"]}, mechanisms)
        acls = [Acl(name, it["permission"], it["operation"], it["name"], it["prefixed"]) for name, user in found.items() for it in user["acls"]]
        expect("ACLs", sorted(acls), sorted(accounts.acls))


def kafka_users(c: Context) -> None:
    kafka = Kafka(c.cluster, "administrator")
    for name, passwords in c.model.accounts.passwords.items():
        [described] = kafka.admin("describe_user_scram_credentials", [name])
        expect("mechanisms", sorted(it.mechanism.name.replace("_", "-") for it in described.scram_credential_infos), sorted(passwords))
        for mechanism, password in passwords.items():
            kafka.log_in(mechanism, name, password)
    everything = AclBindingFilter(ResourceType.ANY, None, ResourcePatternType.ANY, None, None, AclOperation.ANY, AclPermissionType.ANY)  # type: ignore[arg-type]
    [bindings] = kafka.admin("describe_acls", everything)
    expect("ACLs of Kafka's protocol", sorted(acl_of(it) for it in bindings if c.prefix in it.principal), sorted(c.model.accounts.acls))


def acl_of(binding: Any) -> Acl:
    is_prefixed = binding.resource_pattern_type == ResourcePatternType.PREFIXED
    return Acl(binding.principal, binding.permission_type.name.lower(), binding.operation.name.capitalize(), binding.name, is_prefixed)


def quotas(c: Context) -> None:
    def limits(tenants: dict[str, Any]) -> dict[str, dict[str, int]]:
        found = {tenant: {name: limit for name, limit in quota.items() if limit is not None} for tenant, quota in own(c, tenants).items()}
        return {tenant: quota for tenant, quota in found.items() if quota}

    right = limits(c.model.accounts.quotas)
    expect("quotas", limits(c.http.administer("GET", "/v1/access")["policy"]["quotas"]["tenants"]), right)
    if right:
        expect("hcube quota list", limits(c.cluster.command("quota", "list")[0]["tenants"]), right)


def compare(c: Context) -> None:
    if c.model.accounts != Accounts():
        for view in tokens, users, kafka_users, quotas:
            c.eventually(partial(view, c))


def acl_list(acls: Iterable[Acl]) -> dict[str, Any]:
    return {"acls": [acl._asdict() | {"resource": "topic"} for acl in acls]}


def remove(c: Context) -> None:
    """All accounts of a hypercube share one limit, which a long run would reach."""
    accounts = c.model.accounts
    if accounts.quotas:
        c.http.administer("PATCH", "/v1/access/quotas", {"tenants": {tenant: dict.fromkeys(it) for tenant, it in accounts.quotas.items()}})
    if accounts.acls:
        c.http.administer("POST", "/v1/access/acls/delete", acl_list(accounts.acls))
    for name in accounts.tokens:
        c.http.administer("DELETE", f"/v1/access/tokens/{name}")
    for name in accounts.passwords:
        c.http.administer("POST", "/v1/access/password", {"user": name, "password": None})
