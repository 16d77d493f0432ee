#!/usr/bin/env bash
# Builds an image from a binary: deploy/build-image.sh BINARY [TAG]
# OTTLA_BASE_IMAGE selects the base image, whose C library must be at least as new as the one that the binary was linked with.
set -euo pipefail
deploy=$(dirname "${BASH_SOURCE[0]}")
binary=${1:?usage: deploy/build-image.sh BINARY [TAG]}
tag=${2:-ottla:latest}

fail() {
    echo "build-image.sh: $*" >&2
    exit 1
}

has_image() { docker image inspect "$1" >/dev/null 2>&1; }

# Prints the image of this host's distribution if that is Debian or Ubuntu. Without a registry, makes a base image.
default_base() {
    local base ID='' VERSION_ID='' own=ottla-base:bookworm
    # shellcheck source=/dev/null
    [ ! -f /etc/os-release ] || . /etc/os-release
    case $ID:$VERSION_ID in
        debian:?*) base=debian:$VERSION_ID-slim ;;
        ubuntu:?*) base=ubuntu:$VERSION_ID ;;
        *) base=debian:stable-slim ;;
    esac
    if ! has_image "$base" && { has_image $own || ! docker pull "$base" >&2; }; then
        bash "$deploy/make-base-image.sh" $own >&2 || return
        base=$own
    fi
    echo "$base"
}

if grep --quiet --text OTTLA_MUTANT "$binary"; then
    fail "$binary contains injected test bugs (docs/internals/testing.md#mutants): build it without the feature"
fi
base=${OTTLA_BASE_IMAGE:-$(default_base)}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
install -D "$binary" "$work/context/ottla"
mkdir "$work/context/deploy"
cp --recursive "$deploy/image" "$work/context/deploy"
# The first stage, and the binary in place of the stages that compile it.
awk '/^FROM / && stages++ { exit } { print } END { print "COPY ottla /usr/local/bin/ottla" }' \
    "$deploy/Dockerfile" >"$work/context/Dockerfile"
docker build --build-arg BASE_IMAGE="$base" --iidfile "$work/id" "$work/context"
image=$(cat "$work/id")
if ! docker run --rm --network none "$image" --version; then
    docker image rm "$image" >/dev/null
    fail "$binary does not run on $base. This host has $(getconf GNU_LIBC_VERSION):" \
        "set OTTLA_BASE_IMAGE to an image with that version or a newer one, and with libstdc++"
fi
docker tag "$image" "$tag"
