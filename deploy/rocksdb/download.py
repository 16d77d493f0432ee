"""Downloads conda-forge's static RocksDB, and the C++ library that it needs: download.py VERSION DIRECTORY

deploy/prepare.sh runs this. As in conda, CONDA_CHANNEL_ALIAS names a mirror.
"""

import asyncio
import os
import shutil
import sys
import tempfile
from pathlib import Path

from rattler import Channel, ChannelConfig, Client, Gateway, Subdir, VirtualPackage, solve
from rattler.package_streaming import download_and_extract

#: The limit for each request, so that a stalled connection ends in an error.
TIMEOUT_S = 600


async def download(channel: Channel, version: str, directory: Path, work: Path) -> None:
    """Puts librocksdb.a and libstdc++.a into `directory`."""
    # The distribution's C++ library can be older than the one that RocksDB was compiled with.
    runtime = f"libstdcxx-devel_{Subdir.current()}"
    libraries = {"rocksdb": "librocksdb.a", runtime: "libstdc++.a"}
    client = Client.default_client(timeout=TIMEOUT_S)
    # The solver also checks that this machine's glibc is new enough.
    records = await solve(
        [channel],
        [f"rocksdb =={version} *default", runtime],
        gateway=Gateway(cache_dir=work / "index", client=client),
        virtual_packages=VirtualPackage.detect(),
    )
    packages = {record.name.normalized: record for record in records}
    for name, library in libraries.items():
        await download_and_extract(client, packages[name].url, work / name, expected_sha=packages[name].sha256)
        found = next((work / name).rglob(library), None)
        if found is None:
            raise FileNotFoundError(f"{packages[name].url} has no {library}")
        shutil.copy(found, directory)


def main(version: str, directory: str) -> None:
    mirror = os.environ.get("CONDA_CHANNEL_ALIAS")
    try:
        channel = Channel("conda-forge", ChannelConfig(mirror) if mirror else ChannelConfig())
        with tempfile.TemporaryDirectory(dir=directory) as work:
            asyncio.run(download(channel, version, Path(directory), Path(work)))
    except Exception as error:  # The errors of py-rattler have no base class of their own.
        sys.exit(f"{type(error).__name__}: {error}")


if __name__ == "__main__":
    main(*sys.argv[1:])
