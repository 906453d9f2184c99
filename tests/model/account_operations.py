"""Declares and changes tokens, users, ACLs and quotas. A step with `times=2` sends its request twice. These steps need TLS."""

import hashlib
import uuid

import accounts
from accounts import PATTERNS, RIGHTS
from confluent_kafka.admin import (  # type: ignore[attr-defined]  # documented, but not in __all__
    AclBinding,
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    ResourcePatternType,
    ResourceType,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)
from context import Context
from group_operations import OWN_VIAS
from kafka_driver import Kafka
from model import Acl, Token
from outcomes import require
from steps import VIAS, operation

NAMES = ["declare-token", "alter-token", "declare-user", "change-acl", "change-quota"]
ACCOUNTS = ("s", "s", "t")
TIMES = (2, 1)
MECHANISMS = ("SCRAM-SHA-256", "SCRAM-SHA-512")
RATES = ("requests_per_second", "publish_bytes_per_second")
EXPIRY_MS = 4_000_000_000_000


@operation(1, token=ACCOUNTS, via=OWN_VIAS)
def declare_token(c: Context, token: str, via: str) -> None:
    """A new token reads one topic and writes another. An existing one is declared as it is. The command refuses that, and keeps the secret."""
    name = c.name(token)
    tokens = c.model.accounts.tokens
    state = tokens.get(name) or Token(f"hcube_{uuid.uuid4().hex}{uuid.uuid4().hex}", EXPIRY_MS, {("subscribe", "in"), ("publish", "out")})
    if via == "http":
        rights = {verb: [topic for it, topic in state.rights if it == verb] for verb, _ in state.rights}
        first = next((verb for verb in sorted(rights) if verb != "observe"), "observe")
        body = {
            "sha256": hashlib.sha256(state.secret.encode()).hexdigest(),
            "rights": {"verbs": [first] if first != "observe" else [], "topics": rights.pop(first), "expires_at_ms": state.expires_at_ms},
            "observe": first == "observe",
            "further_rights": rights,
        }
        c.http.administer("PUT", f"/v1/access/tokens/{name}", body)
    else:
        words = [word for verb, topic in sorted(state.rights) for word in ("--can", verb, "--topics", topic)]
        printed = c.cluster.command("token", "create", name, *words, accepted=int(name in tokens))
        if name not in tokens:
            state = Token(printed[0]["token"], printed[0]["expires_at_ms"], state.rights)
    tokens[name] = state
    accounts.compare(c)


@operation(1.5, token=ACCOUNTS, how=("add", "remove"), right=RIGHTS, pattern=PATTERNS, via=OWN_VIAS, times=TIMES)
def alter_token(c: Context, token: str, how: str, right: str, pattern: str, via: str, times: int) -> None:
    """Its secret, its expiry and its other rights stay."""
    name = c.name(token)
    require(name in c.model.accounts.tokens)
    state = c.model.accounts.tokens[name]
    rights = state.rights | {(right, pattern)} if how == "add" else state.rights - {(right, pattern)}
    require(rights)
    for _ in range(times):
        if via == "http":
            c.http.administer("PATCH", f"/v1/access/tokens/{name}", {how: {right: [pattern]}})
        else:
            c.cluster.command("token", "alter", name, f"--{how}", "--can", right, "--topics", pattern)
    state.rights = rights
    accounts.compare(c)


@operation(1, user=ACCOUNTS, password=("one", "two"), mechanism=MECHANISMS, via=VIAS, times=TIMES)
def declare_user(c: Context, user: str, password: str, mechanism: str, via: str, times: int) -> None:
    """Its ACLs and quotas stay. Kafka's protocol sets one mechanism, and the others set both."""
    name = c.name(user)
    for _ in range(times):
        if via == "http":
            c.http.administer("POST", "/v1/access/password", {"user": name, "password": password})
        elif via == "command":
            c.cluster.command("user", "create", name, "--password-file", "-", "--replace", stdin=password)
        else:
            credential = ScramCredentialInfo(ScramMechanism[mechanism.replace("-", "_")], 4096)
            Kafka(c.cluster, "administrator").admin("alter_user_scram_credentials", [UserScramCredentialUpsertion(name, credential, password.encode())])
    c.model.accounts.passwords.setdefault(name, {}).update(dict.fromkeys([mechanism] if via == "kafka" else MECHANISMS, password))
    accounts.compare(c)


@operation(
    1.5, user=ACCOUNTS, how=("create", "create", "delete"), permission=("allow", "deny"), action=("Read", "Write"),
    kind=("literal", "prefixed"), via=VIAS, times=TIMES,
)
def change_acl(c: Context, user: str, how: str, permission: str, action: str, kind: str, via: str, times: int) -> None:
    acl = Acl(f"User:{c.name(user)}", permission, action, "in", kind == "prefixed")
    acls = c.model.accounts.acls
    require(how == "create" or acl in acls)
    for _ in range(times if how == "create" else 1):
        if via == "http":
            c.http.administer("POST", "/v1/access/acls" + ("/delete" if how == "delete" else ""), accounts.acl_list([acl]))
        elif via == "command":
            words = [f"--{permission}-principal", acl.principal, "--operation", action, "--topic", acl.name, "--resource-pattern-type", kind]
            c.cluster.command("acl", how, *words, *(["--yes"] if how == "delete" else []))
        else:
            binding = (AclBinding if how == "create" else AclBindingFilter)(
                ResourceType.TOPIC, acl.name, ResourcePatternType[kind.upper()], acl.principal, "*",
                AclOperation[action.upper()], AclPermissionType[permission.upper()],
            )
            Kafka(c.cluster, "administrator").admin(f"{how}_acls", [binding])
    (acls.add if how == "create" else acls.remove)(acl)
    accounts.compare(c)


@operation(1.5, tenant=("token", "User"), account=ACCOUNTS, rate=RATES, limit=(1_000_000, 2_000_000, 0), via=OWN_VIAS, times=TIMES)
def change_quota(c: Context, tenant: str, account: str, rate: str, limit: int, via: str, times: int) -> None:
    """The limit 0 removes a rate. confluent-kafka has no request for quotas."""
    state = c.model.accounts
    require(c.name(account) in (state.tokens if tenant == "token" else state.passwords))
    name = f"{tenant}:{c.name(account)}"
    for _ in range(times):
        if via == "http":
            c.http.administer("PATCH", "/v1/access/quotas", {"tenants": {name: {rate: limit or None}}})
        else:
            c.cluster.command("quota", "set", name, f"--{rate.replace('_', '-')}={limit or 'none'}")
    state.quotas[name] = {key: value for key, value in (state.quotas.get(name, {}) | {rate: limit}).items() if value}
    accounts.compare(c)
