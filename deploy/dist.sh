#!/usr/bin/env bash
# Builds what a release publishes, and prints the names: an archive, a wheel, their checksums, and the image ottla:VERSION.
#
#   deploy/dist.sh [--no-image] [DIRECTORY [BINARY]]        (default: a new release build)
#
# The binary needs only the C and C++ runtime of a Linux at least as new as this one.
set -euo pipefail
# shellcheck source=deploy/prepare.sh
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"
builds_image=yes
[ "${1:-}" != --no-image ] || { builds_image='' && shift; }
if [[ $# -gt 2 || ${1:-} == -* || ${2:-} == -* ]]; then
    echo "usage: deploy/dist.sh [--no-image] [DIRECTORY [BINARY]]" >&2
    exit 2
fi
if [ -n "$builds_image" ] && ! docker info >/dev/null; then
    echo "dist.sh: the image needs a running Docker engine. --no-image builds only the archive and the wheel" >&2
    exit 1
fi
out=$(realpath --canonicalize-missing "${1:-$CARGO_TARGET_DIR/dist}")
binary=$(realpath --canonicalize-missing "${2:-$CARGO_TARGET_DIR/release/ottla}")
cd "$OTTLA_ROOT"
install_packages python3 python3-venv
if [ $# -lt 2 ]; then
    prepare_build
    cargo build --locked --release --package ottla
fi

if grep --quiet --text OTTLA_MUTANT "$binary"; then
    echo "dist.sh: $binary contains injected test bugs (docs/internals/testing.md#mutants)" >&2
    exit 1
fi
if ldd "$binary" | grep --invert-match --extended-regexp 'linux-vdso|ld-linux|lib(c|m|dl|rt|pthread|gcc_s|stdc\+\+)\.so'; then
    echo "dist.sh: the binary needs the shared libraries above: unset ROCKSDB_LIB_DIR to link RocksDB statically" >&2
    exit 1
fi
version=$("$binary" --version | cut --delimiter=' ' --fields=2)
name=ottla-$version-linux-$(uname --machine)
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
install -D --strip "$binary" "$stage/$name/bin/ottla"
for script in topics console-producer console-consumer consumer-groups configs acls get-offsets broker-api-versions cluster storage; do
    ln --symbolic ottla "$stage/$name/bin/kafka-$script"
    ln --symbolic ottla "$stage/$name/bin/kafka-$script.sh"
done
cp --recursive LICENSE README.md docs "$stage/$name"
mkdir -p "$stage/$name/completions" "$out"
for shell in bash zsh fish; do "$binary" completion "$shell" >"$stage/$name/completions/ottla.$shell"; done
tar --create --gzip --owner=0 --group=0 --sort=name --directory "$stage" --file "$out/$name.tar.gz" "$name"
(cd "$out" && sha256sum "$name.tar.gz" >"$name.tar.gz.sha256")
echo "$out/$name.tar.gz"

# auditwheel reads from the binary which glibc it needs, and gives the wheel the matching manylinux tag (PEP 600).
python3 -m venv "$stage/tools"
"$stage/tools/bin/pip" install --quiet --disable-pip-version-check --requirement deploy/wheel/requirements.txt >&2
cp --recursive deploy/wheel "$stage/wheel"
install -D "$stage/$name/bin/ottla" "$stage/wheel/bin/ottla"
cp LICENSE "$stage/wheel"
(
    cd "$stage/wheel"
    export PATH=$stage/tools/bin:$PATH OTTLA_VERSION=$version
    hatchling build --target wheel >&2
    auditwheel repair --wheel-dir tagged dist/*.whl >&2
    cd tagged
    wheel=$(echo *.whl)
    cp "$wheel" "$out"
    sha256sum "$wheel" >"$out/$wheel.sha256"
    echo "$out/$wheel"
)

if [ -n "$builds_image" ]; then
    bash deploy/build-image.sh "$stage/$name/bin/ottla" "ottla:$version" >&2
    echo "ottla:$version"
fi
