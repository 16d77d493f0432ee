#!/usr/bin/env bash
# The steps of .github/workflows/release.yml. DIRECTORY holds the archives and wheels of deploy/dist.sh.
#
#   deploy/release.sh check TAG              fails unless TAG names the version of Cargo.toml; prints its release notes
#   deploy/release.sh test TAG DIRECTORY     runs `ottla chaos` with the binary of this machine's archive
#   deploy/release.sh image TAG DIRECTORY    pushes an image with the binary of this machine's archive
#   deploy/release.sh publish TAG DIRECTORY  joins the images under one tag, and creates the GitHub release
#
# IMAGE_REPOSITORY is HOST/PATH, and REGISTRY_USERNAME and REGISTRY_PASSWORD log in to that host.
set -euo pipefail
root=$(dirname "${BASH_SOURCE[0]}")/..
machines=(x86_64 aarch64)
step=${1:?usage: deploy/release.sh check|test|image|publish TAG [DIRECTORY]}
tag=${2:?the tag is missing}
version=$(sed --quiet '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' "$root/Cargo.toml")

fail() {
    echo "release.sh: $*" >&2
    exit 1
}

# Prints the section of the changelog whose heading starts with the version, without its relative links.
notes() {
    awk -v version="$version" '/^## / { inside = ($2 == version); next } inside' "$root/docs/CHANGELOG.md" |
        sed --regexp-extended '/./,$!d; s/\[([^]]*)\]\([^):]*\)/\1/g'
}

# verified PATH: prints the path of a file in DIRECTORY if the file matches its checksum.
verified() {
    local name=${1##*/}
    (cd "$directory" && sha256sum --check --quiet "$name.sha256" >&2) || fail "$name is missing or damaged"
    echo "$directory/$name"
}

login() {
    docker login --username "${REGISTRY_USERNAME:?}" --password-stdin "${IMAGE_REPOSITORY%%/*}" <<<"${REGISTRY_PASSWORD:?}"
}

# Unpacks the archive of this machine into $work.
unpack() {
    local archive
    archive=$(verified "ottla-$version-linux-$(uname --machine).tar.gz")
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    tar --extract --file "$archive" --directory "$work" --strip-components 1
}

# The other tests run on another build, and only on amd64.
step_test() {
    unpack
    (cd "$work" && bin/ottla chaos) || fail "the binary of the archive fails \`ottla chaos\`"
}

step_image() {
    local image
    image=$IMAGE_REPOSITORY:$version-$(uname --machine)
    unpack
    bash "$root/deploy/build-image.sh" "$work/bin/ottla" "$image"
    login
    docker push "$image"
}

step_publish() {
    local machine archive wheel files=() images=() options=()
    for machine in "${machines[@]}"; do
        archive=$(verified "ottla-$version-linux-$machine.tar.gz")
        wheel=$(verified "$directory/ottla-${version%%-*}"*"_$machine.whl")
        files+=("$archive" "$archive.sha256" "$wheel" "$wheel.sha256")
        images+=("$IMAGE_REPOSITORY:$version-$machine")
    done
    login
    docker buildx imagetools create --tag "$IMAGE_REPOSITORY:$version" "${images[@]}"
    [[ $version != *-* ]] || options=(--prerelease)
    notes | gh release create "$tag" --verify-tag --title "Ottla $version" --notes-file - "${options[@]}" "${files[@]}"
}

[ "$tag" = "v$version" ] || fail "the tag is $tag, but Cargo.toml has version $version"
[ -n "$(notes)" ] || fail "docs/CHANGELOG.md has no section '## $version'"
[[ ${IMAGE_REPOSITORY:-} == ?*/?* ]] || fail "set the variable IMAGE_REPOSITORY to HOST/PATH"
case $step in
    check) notes ;;
    test | image | publish)
        directory=${3:?the directory is missing}
        "step_$step"
        ;;
    *) fail "unknown step $step" ;;
esac
