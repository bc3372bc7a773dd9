"""The rules for upgrades from release 0.2.0, which exits on a directive that it does not know."""

import json
import shutil
from pathlib import Path

from chartlib.helm import template
from chartlib.tools import CHART, Json

# The directives that 0.2.0 does not know, with their defaults and with other values.
DEFAULTS: Json = {"autopilot-give-up-lost": False, "gateway-cluster-commands": True,
                  "gateway-contain-outages": False,
                  "gateway-outage-timeout": 0, "gateway-split-transactions": "no"}
OPTED_IN: Json = {"autopilot-give-up-lost": True, "gateway-cluster-commands": False,
                  "gateway-contain-outages": True,
                  "gateway-outage-timeout": 500, "gateway-split-transactions": "yes"}


def render(values: Json, config: Json, *flags: str, chart: str = CHART) -> Json:
    """The objects by kind and name, with further directives. The Secret is left out, because it is random."""
    values = values | {"config": values.get("config", {}) | config}
    objects = template(values, *flags, chart=chart)
    return {name: it for name, it in objects.items() if it["kind"] != "Secret"}


def recent_directives(objects: Json) -> list[str]:
    return [name for name in DEFAULTS if name in json.dumps(objects)]


def take_pod_template(objects: Json) -> Json:
    template: Json = objects["StatefulSet/redpoll"]["spec"].pop("template")
    return template


def check_upgrades(variants: list[Json]) -> None:
    for values in variants:
        # GitOps tools render an upgrade as an installation.
        existing = render(values, {})
        assert not recent_directives(existing), f"set without opting in: {recent_directives(existing)}"
        assert render(values, {}, "--is-upgrade") == existing, "an upgrade differs from an installation"
        assert render(values, DEFAULTS, "--is-upgrade") == existing, "0.2.0 does not start after opting out"

        # An old pod keeps its template, but reads the other objects again when it restarts.
        wanted = dict(OPTED_IN)
        if values.get("preset") != "cache":
            del wanted["autopilot-give-up-lost"]
        opted_in = render(values, wanted, "--is-upgrade")
        assert recent_directives(take_pod_template(opted_in)) == list(wanted), "the pod template lacks a directive"
        take_pod_template(existing)
        assert opted_in == existing, "opting in changes more than the pod template"


def check_profile() -> None:
    """An existing cache can opt in to the profile, which its old pods do not know."""
    existing = render({"preset": "cache"}, {})
    opted_in = render({"preset": "cache", "profile": "cache"}, {}, "--is-upgrade")
    assert render({"profile": "cache"}, {}) == opted_in, "the profile does not select its preset"
    assert "profile cache" not in json.dumps(take_pod_template(existing)), "the preset sets the profile"
    assert "profile cache" in json.dumps(take_pod_template(opted_in)), "the pod template lacks the profile"
    assert opted_in == existing, "the profile changes more than the pod template"


def check_reused_values(work: Path, variants: list[Json]) -> None:
    """Renders as `--reuse-values` does: with the values.yaml of 0.2.0, which lacks newer values."""
    chart = shutil.copytree(CHART, work / "reused")
    old_values = Path(__file__).with_name("values-0.2.0.yaml")
    shutil.copyfile(old_values, chart / "values.yaml")
    for values in variants:
        reused = render(values, {}, "--is-upgrade", chart=str(chart))
        assert reused == render(values, {}), f"--reuse-values changes the objects of {values}"
    from_file = render({}, {}, "--values", str(old_values))
    assert from_file == render({}, {}), "the values file of 0.2.0 changes the objects"
