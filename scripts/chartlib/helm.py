"""Rendering the chart."""

import json

import yaml  # type: ignore[import-untyped]

from chartlib.tools import CHART, Json, run


def template(values: Json, *flags: str, chart: str = CHART) -> Json:
    """The objects of a release named "redpoll", by kind and name."""
    command = "helm", "template", "redpoll", chart, "--values", "-", *flags
    objects = yaml.load_all(run(*command, stdin=json.dumps(values)), yaml.CSafeLoader)
    return {f"{it['kind']}/{it['metadata']['name']}": it for it in objects}
