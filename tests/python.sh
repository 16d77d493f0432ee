#!/usr/bin/env bash
# Runs Python with the test dependencies: `tests/python.sh -m examples.flights --help`.
# The virtual environment is cached outside the repository, keyed by the requirements and the Python version.
set -euo pipefail

tests=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${OTTLA_TESTS_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ottla-tests}
python=$(command -v python3 || true)
[ -n "$python" ] || { echo "python.sh: python3 is missing: apt-get install python3 python3-venv" >&2; exit 1; }
# mypy reads the types of what the download of RocksDB imports.
rocksdb=$tests/../deploy/rocksdb/requirements.txt
key=$( (cat "$tests"/requirements*.txt "$rocksdb"; "$python" -c 'import sys; print(sys.version, sys.prefix)') | sha256sum | cut -c1-16)
venv=$cache/venv-$key

if [ ! -f "$venv/complete" ]; then
    mkdir -p "$cache"
    exec 9>"$cache/lock"
    flock 9 # Keep concurrent first runs from writing to the same directory.
    if [ ! -f "$venv/complete" ]; then
        echo "python.sh: creating $venv" >&2
        rm -rf "$venv"
        "$python" -m venv "$venv"
        "$venv/bin/python" -m pip install --quiet --disable-pip-version-check --no-deps --no-compile \
            --requirement "$tests/requirements.txt" --requirement "$rocksdb" >&2
        # Install alternative versions of a package in separate directories, outside the default import path.
        for extra in "$tests"/requirements-*.txt; do
            name=${extra##*/requirements-}
            "$venv/bin/python" -m pip install --quiet --disable-pip-version-check --no-deps --no-compile \
                --target "$venv/${name%.txt}" --requirement "$extra" >&2
        done
        touch "$venv/complete"
    fi
    exec 9>&-
fi

# Modules are compiled when they are first imported, and outside the repository.
unset PYTHONDONTWRITEBYTECODE
export PYTHONPATH=$tests${PYTHONPATH:+:$PYTHONPATH} PYTHONUNBUFFERED=1 PYTHONPYCACHEPREFIX=$cache/bytecode
exec "$venv/bin/python" "$@"
