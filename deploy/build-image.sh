#!/usr/bin/env bash
# Builds an image from a binary compiled on this host: deploy/build-image.sh BINARY [TAG]
# OTTLA_BASE_IMAGE selects the base image. Without a registry, create one with deploy/make-base-image.sh.
set -euo pipefail
cd "$(dirname "$0")/.."

binary="${1:?usage: deploy/build-image.sh BINARY [TAG]}"
tag="${2:-ottla:latest}"
if grep --quiet --text OTTLA_MUTANT "$binary"; then
    echo "build-image.sh: $binary contains injected test bugs (docs/internals/mutants.md): build it without the feature" >&2
    exit 1
fi
base="${OTTLA_BASE_IMAGE:-debian:bookworm-slim}"
if ! docker image inspect "$base" >/dev/null 2>&1 \
    && docker image inspect ottla-base:bookworm >/dev/null 2>&1; then
    base=ottla-base:bookworm
fi

# Use a build context that contains only the binary.
context="$(mktemp -d)"
trap 'rm -rf "$context"' EXIT
cp "$binary" "$context/ottla"
docker build --file deploy/Dockerfile --target runtime-host \
    --build-arg BASE_IMAGE="$base" --build-arg OTTLA_BINARY=ottla --tag "$tag" "$context"
