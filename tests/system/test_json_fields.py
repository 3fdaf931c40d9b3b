"""Real daemons still return every JSON field of every release, with the same type."""

import pytest

from tests.compatibility import clusters, stored
from tests.conventions.sources import none


@pytest.mark.parametrize("name", clusters.CLUSTERS)
def test_no_json_field_is_lost_or_changes_its_type(name):
    """Fields below a null or an empty array are not compared: timing decides whether they occur."""
    current = clusters.json_types(clusters.CLUSTERS[name]().outputs)

    def changes(path, kinds):
        parent = path.rpartition(".")[0]
        if path not in current:
            if not path.endswith(("[]", "*")) and "object" in current.get(parent, ()):
                yield f"{path} is missing"
        elif kinds != ["null"] and current[path] - {*kinds, "null"}:
            yield f"{path} was {kinds} and is {sorted(current[path])}"

    for version in stored.VERSIONS:
        expected = stored.expected(version)["clusters"].get(name)
        types = expected["types"] if expected else {}
        none(f"since {version}: {text}" for item in types.items() for text in changes(*item))
