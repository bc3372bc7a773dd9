"""The rules for upgrades of a running release."""

import json
import re
import shutil
from functools import cache
from pathlib import Path

import yaml  # type: ignore[import-untyped]

from chartlib.helm import template
from chartlib.objects import expect
from chartlib.tools import CHART, Json, expect_refusal, run

# The values that a release can lack, because `--reuse-values` keeps those of its installation.
OPTIONAL_VALUES = """
    profile image.digest auth.keepSecret auth.users tls.mode service.loadBalancerSourceRanges
    service.trafficDistribution persistence.retention backup prometheusRule serviceAccount
    extraContainers extraInitContainers extraVolumes extraVolumeMounts extraEnv openshift""".split()
ALLOW, PREFER, REQUIRE = (f"tls.existingSecret=a,tls.mode={it}" for it in ("allow", "prefer", "require"))
PLAIN = "tls.existingSecret="
# The values of a running release's oldest pod, of its StatefulSet, and of its upgrade, and the
# reason for refusing that upgrade, if any.
CHANGES = [
    ("preset=cache", "preset=cache", "profile=cache-v2,image.tag=new", ""),
    ("profile=cache-v2", "profile=cache-v2", "preset=single-shard-cache", "the preset cannot change"),
    (PLAIN, PLAIN, "tls.existingSecret=a", "takes three upgrades"),
    (PLAIN, PLAIN, PREFER, "takes three upgrades"),
    (REQUIRE, REQUIRE, ALLOW, "takes three upgrades"),
    (PLAIN, ALLOW, PREFER, "lacks the last change of TLS"),
    (PLAIN, ALLOW, PLAIN, ""),
    (ALLOW, ALLOW, PREFER, ""),
    (ALLOW, PREFER, REQUIRE, "lacks the last change of TLS"),
    (REQUIRE, PREFER, ALLOW, "lacks the last change of TLS"),
]


def render(values: Json, *flags: str, chart: str = CHART) -> Json:
    """The objects by kind and name. The Secret is left out, because it is random."""
    objects = template(values, *flags, chart=chart)
    return {name: it for name, it in objects.items() if it["kind"] != "Secret"}


def check_profile() -> None:
    """The value `profile` only selects the preset."""
    preset = render({"preset": "cache"})
    assert "profile cache" in preset["ConfigMap/redpoll"]["data"]["redpoll.conf"].splitlines()
    for profile in "cache", "cache-v2":
        expect(render({"profile": profile}), preset)


def check_changes(work: Path) -> None:
    """Renders upgrades with a copy of the chart that reads the running objects from files."""
    chart = shutil.copytree(CHART, work / "running")
    helpers = chart / "templates/_upgrade.tpl"
    lookup = r'lookup "\S+" "(\w+)" \S+ (""|\(.*?\))'
    helpers.write_text(re.sub(lookup, r'.Files.Get "\1.json" | fromJson', helpers.read_text()))
    command = "helm", "template", "redpoll", str(chart), "--set"

    @cache
    def stateful_set(values: str) -> Json:
        return dict(template({}, "--set", values)["StatefulSet/redpoll"])

    for oldest, before, after, reason in CHANGES:
        unrelated = {"metadata": {"name": "unrelated"}, "spec": {}}
        pods = [stateful_set(oldest)["spec"]["template"], unrelated]
        (chart / "Pod.json").write_text(json.dumps({"items": pods}))
        (chart / "StatefulSet.json").write_text(json.dumps(stateful_set(before)))
        if reason:
            expect_refusal(reason, *command, after)
        else:
            run(*command, after)

    too_old = stateful_set(PLAIN)
    too_old["metadata"]["labels"]["app.kubernetes.io/version"] = "0.6.0"
    (chart / "StatefulSet.json").write_text(json.dumps(too_old))
    expect_refusal("starts from release 0.7.0", *command, PLAIN)


def check_reused_values(work: Path, variants: list[Json]) -> None:
    """An upgrade with `--reuse-values` yields the objects of an installation."""
    chart = shutil.copytree(CHART, work / "reused")
    defaults = yaml.safe_load((chart / "values.yaml").read_text())
    for path in OPTIONAL_VALUES:
        section, _, name = path.rpartition(".")
        del (defaults[section] if section else defaults)[name]
    (chart / "values.yaml").write_text(json.dumps(defaults))
    for values in variants:
        expect(render(values, "--is-upgrade", chart=str(chart)), render(values))
