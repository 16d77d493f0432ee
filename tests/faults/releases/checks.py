"""What must hold once this build runs on an earlier release's directories."""

import re

from faults.releases import state
from faults.releases.archive import Archive, ReleaseCluster
from faults.releases.workload import LOGINS
from harness.bucket.rig import Site
from harness.levels import FINALIZED, OLDEST, SUPPORTED, gauge


def assert_opened_whole(cluster: ReleaseCluster, archive: Archive) -> None:
    """The cluster has all that the release reported before its end. It keeps a level at which this build serves."""
    assert_whole(cluster, archive.expected["state"])
    level = archive.level if archive.level >= OLDEST else gauge(cluster, 1, SUPPORTED)
    assert {gauge(cluster, node, FINALIZED) for node in cluster.node_ids} == {level}


def assert_whole(cluster: ReleaseCluster, expected: state.State) -> None:
    """The cluster becomes healthy and has this state, and no node has taken a file for damaged."""
    cluster.cli.run("cluster health --wait 30s")
    assert_state(cluster, expected)
    assert not re.findall(r"(?im)^.*(?:damage|corrupt|stray)(?!\w*=0).*$", cluster.logs())
    paths = (path for node in cluster.node_ids for path in cluster.data_dir(node).rglob("*"))
    assert not [path for path in paths if re.search(r"\..*-stray$|\.(damaged|cut|lost|backup)\b", path.name)]


def assert_state(cluster: ReleaseCluster, expected: state.State) -> None:
    """Clients read this state, and the users log in."""
    assert state.flatten(state.observe(Site(cluster))) == state.flatten(expected)
    assert state.logins(cluster, list(LOGINS)) == LOGINS
