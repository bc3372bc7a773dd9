"""The quick check: lint, the refusals, the rules for upgrades, and one running node of each rendered variant."""

import base64
import json
import re
import sys
import tomllib
from pathlib import Path

import yaml  # type: ignore[import-untyped]

from chartlib.backup_alerts import BACKUP_ALERTS, check_backup_alerts
from chartlib.client import GATEWAY_PORT, Login
from chartlib.container import STAND_IN_VALUES, Container, Engine, decode
from chartlib.job_scripts import check_job_scripts
from chartlib.objects import ADDITIONS, SWITCHES, check_objects
from chartlib.tools import CHART, Json, eventually, expect_refusal, make_certificate, run
from chartlib.upgrades import check_changes, check_profile, check_reused_values, render

AWKWARD_PASSWORD = "a \"long\" 'password' with $(signs), \\n, # and ü"
REFUSALS = {
    "shards=3": "allows only one shard",
    "preset=cache,config.cluster-single-shard=true": "allows only one shard",
    "preset=cache,shards=2": "fewer than three shards",
    "replicasPerShard=1": "replicasPerShard of at least 2",
    "spares=1": "only without spares",
    "resources.limits=null": "set resources.limits.memory",
    "tls.authClients=true": "needs tls.existingSecret",
    "config.autopilot-give-up-lost=yes": "is for caches",
    "config.requirepass=x": "config.requirepass conflicts",
    "config.autopilot-host=x": "config.autopilot-host conflicts",
    "fullnameOverride=a.b": "a Service's name",
    r"podLabels.app\.kubernetes\.io/name=x": "the selector's labels",
    "readinessProbe=null": "missing property 'readinessProbe'",
    "config.gateway-split-transactions=maybe": "/config/gateway-split-transactions",
    "config.gateway-outage-timeout=-1": "/config/gateway-outage-timeout",
    "config.gateway-outage-timeout=soon": "/config/gateway-outage-timeout",
    "config.gateway-cluster-commands=0": "/config/gateway-cluster-commands",
    "image.digest=latest": "/image/digest",
    "service.loadBalancerSourceRanges={10.0.0.0/8}": "needs service.type=LoadBalancer",
    "prometheusRule.enabled=true": "needs serviceMonitor.enabled",
    "prometheusRule.job=redis": "/prometheusRule/job",
    "persistence.retention.whenDeleted=Keep": "/persistence/retention/whenDeleted",
    "auth.users.app.rules=+get": "missing property 'existingSecret'",
    "auth.users.app.rules=+get\nport 1,auth.users.app.existingSecret=a": "/auth/users/app/rules",
    "auth.users.metrics.rules=+get,auth.users.metrics.existingSecret=a": "defines that user",
    "auth.users.a.rules=+get,auth.users.a.existingSecret=a,config.user=a off": "defines that user",
    "backup.enabled=true": "needs backup.s3.bucket",
    "backup.enabled=true,backup.s3.bucket=a,backup.s3.kmsKeyId=a": "kmsKeyId needs",
    "backup.s3.serverSideEncryption=kms": "/backup/s3/serverSideEncryption",
    "service.trafficDistribution=zone": "/service/trafficDistribution",
    "backup.keep=0": "/backup/keep",
    "backup.s3.prefix=a/../b": "/backup/s3/prefix",
    r"backup.podLabels.app\.kubernetes\.io/name=redpoll": "the selector's labels",
    "preset=fast": "/preset",
    "profile=fast": "/profile",
    "preset=durable,profile=cache": "needs the preset cache",
    "preset=durable,profile=cache-v2": "needs the preset cache",
    "profile=cache-v2,shards=1": "use preset=single-shard-cache",
    "preset=single-shard-cache,shards=3": "stays a single shard",
    "preset=single-shard-cache,config.cluster-single-shard=no": "stays a single shard",
    "preset=single-shard-cache,replicasPerShard=1": "replicasPerShard of at least 2",
    "preset=single-shard-cache,config.min-replicas-to-ack=0": "without min-replicas-to-ack",
    "preset=single-shard-cache,config.appendonly=yes,config.autopilot-give-up-lost=yes": "is for caches",
    "preset=single-shard-cache,persistence.size=767Mi": "at least maxmemory, 768Mi",
    "preset=single-shard-cache,resources.limits.memory=16Gi": "at least maxmemory, 12288Mi",
    "config.cluster-databases=0": "/config/cluster-databases",
    "config.cluster-databases=257": "/config/cluster-databases",
    "config.profile=cache": "by preset=cache",
    "replicaCount=3": "'replicaCount' not allowed",
}
OPTIONS = {
    "preset": "cache",
    "replicasPerShard": 0,
    "auth": {
        "existingSecret": "logins",
        "users": {
            "app": {"rules": "~$$(app):* +get", "existingSecret": "logins"},
            "other": {"rules": "+ping", "existingSecret": "logins", "key": "other"},
        },
    },
    "tls": {"existingSecret": "certificates", "authClients": True},
    "serviceMonitor": {"enabled": True, "labels": {"release": "prometheus"}},
    "networkPolicy": {"enabled": True, "monitoring": [{"namespaceSelector": {}}]},
    "failureDomain": "host",
    "tolerations": [{"operator": "Exists"}],
    "podLabels": {"team": "a"},
    "config": {"maxmemory": 100_000_000, "activedefrag": False, "hash-max-listpack-entries": 0,
               "user": ["a off", "b off"], "proto-max-bulk-len": "1.5Gi",
               "client-output-buffer-limit": ["pubsub 64Mi 512Ki 60"]},
}
# Directives without effect, which a release's values can still have.
RETIRED = ["autopilot-avoid-stalls", "autopilot-node-majority", "cluster-shard-failover",
           "gateway-contain-outages", "gateway-shared-info"]
# Each variant's values, its number of pods, and settings that its nodes must report.
VARIANTS: list[tuple[Json, int, dict[str, str]]] = [
    ({}, 3, {"cluster-single-shard": "yes", "min-replicas-to-ack": "1", "appendonly": "yes",
             "appendfsync": "always", "maxmemory": str(768 << 20), "availability-zone": "zone-a",
             "repl-backlog-size": str(61 << 20), "cluster-secret-alternate": "", "cluster-node-timeout": "2000",
             "autopilot-host": "host-a"}),
    ({"preset": "cache"}, 6, {"maxmemory-policy": "allkeys-adaptive", "appendonly": "no", "save": "",
                              "repl-diskless-load": "flushdb", "cluster-databases": "16",
                              "min-replicas-to-ack": "0", "repl-backlog-size": str(30 << 20)}),
    ({"profile": "cache", "config": {"gateway-outage-timeout": 0, "appendonly": True}}, 6,
     {"gateway-outage-timeout": "0", "gateway-split-transactions": "yes", "autopilot-give-up-lost": "no",
      "cluster-node-timeout": "2000"}),
    ({"profile": "cache-v2", "failureDomain": "host",
      "config": {"cluster-databases": 1, "cluster-node-timeout": 5000} | dict.fromkeys(RETIRED, False)}, 6,
     {"cluster-databases": "1", "cluster-node-timeout": "5000",
      "availability-zone": "host-a", "autopilot-host": "host-a", "value-compression": "no"}),
    ({"profile": "cache", "preset": "single-shard-cache", "persistence": {"size": "768Mi"},
      "config": {"gateway-cluster-commands": True, "autopilot-give-up-lost": True}}, 3,
     {"gateway-cluster-commands": "yes", "autopilot-give-up-lost": "yes", "min-replicas-to-ack": "1"}),
    ({"shards": 3, "config": {"cluster-single-shard": False}}, 9, {"autopilot-shards": "3"}),
    (OPTIONS, 3, {"port": "0", "maxmemory": "100000000", "activedefrag": "no", "tls-auth-clients": "yes",
                  "hash-max-listpack-entries": "0", "availability-zone": "host-a",
                  "proto-max-bulk-len": str(1536 << 20), "repl-backlog-size": str(3 << 20),
                  "cluster-secret-alternate": "cluster-secret-alternate" + AWKWARD_PASSWORD}),
]
# The same for the manual's `helm install` commands, by their preset.
RECIPES: dict[str, tuple[int, dict[str, str]]] = {
    "durable": (3, {"cluster-single-shard": "yes", "gateway-cluster-commands": "no",
                    "gateway-split-transactions": "no", "gateway-outage-timeout": "0"}),
    "cache": (6, {"cluster-require-full-coverage": "no", "gateway-cluster-commands": "yes",
                  "gateway-split-transactions": "yes", "gateway-outage-timeout": "500",
                  "autopilot-give-up-lost": "yes", "cluster-databases": "16", "cluster-node-timeout": "2000",
                  "value-compression": "yes", "availability-zone": "zone-a", "autopilot-host": "host-a"}),
    "single-shard-cache": (3, {"cluster-single-shard": "yes", "min-replicas-to-ack": "1",
                               "gateway-cluster-commands": "no", "autopilot-give-up-lost": "yes",
                               "maxmemory-policy": "allkeys-adaptive", "appendonly": "no",
                               "cluster-node-timeout": "2000", "autopilot-host": "host-a", "value-compression": "yes"}),
}


def secret(data: dict[str, str]) -> Json:
    return {"data": {key: base64.b64encode(text.encode()).decode() for key, text in data.items()}}


def first_pod(stateful_set: Json) -> Json:
    pod: Json = stateful_set["spec"]["template"]
    pod["metadata"]["name"] = "redpoll-0"
    pod["metadata"]["labels"]["topology.kubernetes.io/zone"] = "zone-a"
    pod["spec"]["nodeName"] = "host-a"
    pod["spec"]["volumes"].append({"name": "data", "emptyDir": {}})
    del pod["spec"]["securityContext"]  # this user namespace has only one user
    return pod


def documented_installations() -> dict[str, str]:
    """The `--set` values of each `helm install` command in the manual, by preset."""
    page = Path("docs/operating/kubernetes.md").read_text().replace("\\\n", "")
    commands = re.findall(r"^helm install .*", page, re.MULTILINE)
    values = (",".join(re.findall(r"--set (\S+)", it)) for it in commands)
    return {re.findall(r"preset=([\w-]+)", it)[0]: it for it in values}


def wait_for_start(node: Container, login: Login) -> None:
    eventually("the node answers", lambda: node.process.poll() is not None or login.call(node.ip, "PING"), pause=0.05)
    assert node.process.poll() is None, node.log.read_text()


def check_variant(engine: Engine, values: Json, pods: int, settings: dict[str, str], *flags: str) -> None:
    options = [CHART, "--set", STAND_IN_VALUES, "--values", "-", *flags]
    run("helm", "lint", "--strict", *options, stdin=json.dumps(values))
    rendered = yaml.safe_load_all(run("helm", "template", "redpoll", *options, stdin=json.dumps(values)))
    objects = {(it["kind"].lower() + "s", it["metadata"]["name"]): it for it in rendered}
    certificates = engine.work / "certificates"
    objects["secrets", "certificates"] = secret({it.name: it.read_text() for it in certificates.iterdir()})
    keys = ["password", "replication-password", "metrics-password", "cluster-secret"]
    keys += ["cluster-secret-alternate", "replication-password-alternate", "other"]
    objects["secrets", "logins"] = secret({key: key + AWKWARD_PASSWORD for key in keys})
    assert objects["statefulsets", "redpoll"]["spec"]["replicas"] == pods, values

    node = engine.start(first_pod(objects["statefulsets", "redpoll"]), lambda kind, name: objects[kind, name])
    passwords = decode(objects["secrets", "logins" if "auth" in values else "redpoll"])
    login = Login(passwords["password"], certificates if "tls" in values else None)
    wait_for_start(node, login)
    # A node that has no cluster yet runs admin commands only for this user.
    replication = Login(passwords["replication-password"], login.certificates, "replication")
    found = {name: replication.call(node.ip, "CONFIG", "GET", name)[1] for name in settings}
    assert found == settings, found
    # The generated Secret has no alternate password, which must not allow the empty one.
    alternate = passwords.get("replication-password-alternate", "")
    assert Login(alternate, login.certificates, "replication").is_refused(node.ip) == (not alternate)
    login.connect(node.ip, GATEWAY_PORT).close()
    Login(passwords["metrics-password"], login.certificates, "metrics").info(node.ip, "server")
    for name, user in values.get("auth", {}).get("users", {}).items():
        password = passwords[user.get("key", "password")]
        Login(password, login.certificates, name).connect(node.ip, GATEWAY_PORT).close()
        (rules,) = (it for it in replication.call(node.ip, "ACL", "LIST") if f"user {name} " in it)
        assert set(user["rules"].split()) <= set(rules.split()), rules


def check_empty_password(engine: Engine) -> None:
    """A user must not get the empty password from an empty key."""
    objects = render({"auth": {"users": {"app": {"rules": "+get", "existingSecret": "app"}}}})
    keys = "password", "replication-password", "cluster-secret"
    inputs = {
        ("configmaps", "redpoll"): objects["ConfigMap/redpoll"],
        ("secrets", "redpoll"): secret(dict.fromkeys(keys, AWKWARD_PASSWORD)),
        ("secrets", "app"): secret({"password": ""}),
    }
    pod = first_pod(objects["StatefulSet/redpoll"])
    node = engine.start(pod, lambda kind, name: inputs[kind, name])
    assert node.process.wait(30) != 0
    assert "the password of the user app is empty" in node.log.read_text(), node.log.read_text()


def check_pod_without_certificates(engine: Engine) -> None:
    """A pod that restarts during the update to tls.mode=allow starts with the new ConfigMap."""
    allowing = render({"tls": {"existingSecret": "certificates", "mode": "allow"}})
    keys = "password", "replication-password", "cluster-secret"
    inputs = {"configmaps": allowing["ConfigMap/redpoll"], "secrets": secret(dict.fromkeys(keys, "secret"))}
    node = engine.start(first_pod(render({})["StatefulSet/redpoll"]), lambda kind, _: inputs[kind])
    wait_for_start(node, Login("secret"))


def check_grace_period() -> None:
    """The default covers a full sync, and a shutdown-timeout that the user has set."""
    cases: list[tuple[Json, int]] = [
        ({"config": {"maxmemory": "12000000000"}, "resources": {"limits": {"memory": "16Gi"}}}, 300),
        ({"config": {"shutdown-timeout": 200}}, 415),
        ({"terminationGracePeriodSeconds": 0}, 0),
    ]
    for values, seconds in cases:
        pod = render(values)["StatefulSet/redpoll"]["spec"]["template"]["spec"]
        assert pod["terminationGracePeriodSeconds"] == seconds, values


def main() -> None:
    engine = Engine(Path(sys.argv[1]), Path(sys.argv[2]))
    version = tomllib.loads(Path("Cargo.toml").read_text())["package"]["version"]
    assert yaml.safe_load(Path(CHART, "Chart.yaml").read_text())["appVersion"] == version, "appVersion is stale"
    for values, reason in REFUSALS.items():
        expect_refusal(reason, "helm", "template", CHART, "--set", values)
    check_profile()
    check_grace_period()
    check_changes(engine.work)
    check_reused_values(engine.work, [{}, {"preset": "cache"}, OPTIONS, SWITCHES, ADDITIONS])
    check_objects()
    with_backups = render(BACKUP_ALERTS)
    check_backup_alerts(engine.work, with_backups)
    check_job_scripts(engine.work, with_backups)
    check_empty_password(engine)
    check_pod_without_certificates(engine)
    make_certificate(engine.work / "certificates", "DNS:redpoll")
    for variant in VARIANTS:
        check_variant(engine, *variant)
    installations = documented_installations()
    for preset, (pods, settings) in RECIPES.items():
        check_variant(engine, {}, pods, settings, "--set", installations[preset])


if __name__ == "__main__":
    main()
