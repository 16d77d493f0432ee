# Sourced by the scripts that build Ottla: finds or installs what a build needs. Writes nothing into the clone.
# shellcheck shell=bash

OTTLA_ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
OTTLA_CACHE=${XDG_CACHE_HOME:-$HOME/.cache}
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$OTTLA_CACHE/ottla-target}
# Debian keeps the sbin directories off the path of ordinary users.
export PATH=$PATH:$HOME/.cargo/bin:/usr/sbin:/sbin

# is_installed PACKAGE: looks for what the Debian package provides, so it works on other distributions too.
is_installed() {
    case $1 in
        btrfs-progs) command -v mkfs.btrfs ;;
        build-essential) command -v c++ ;;
        chromium-driver) command -v chromedriver ;;
        iproute2) command -v ip ;;
        libclang-dev) [ -n "${LIBCLANG_PATH:-}" ] || ldconfig --print-cache | grep 'libclang[-.0-9]*\.so' ;;
        librdkafka-dev) echo '#include <librdkafka/rdkafka.h>' | cc -E - ;;
        python3-venv) python3 -c 'import ensurepip, venv' ;;
        xfsprogs) command -v mkfs.xfs ;;
        *) command -v "$1" ;;
    esac >/dev/null 2>&1
}

# install_packages PACKAGE...: installs the missing ones, through sudo if necessary, or names them and fails.
install_packages() {
    local missing=() as_root=() package
    for package in "$@"; do is_installed "$package" || missing+=("$package"); done
    [ ${#missing[@]} -gt 0 ] || return 0
    if [ "$(id --user)" != 0 ]; then
        as_root=(sudo)
        [ -t 0 ] || as_root+=(--non-interactive)
    fi
    echo "missing packages: ${missing[*]}" >&2
    command -v apt-get >/dev/null && "${as_root[@]}" true 2>/dev/null &&
        "${as_root[@]}" apt-get update --quiet=2 &&
        "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive \
            apt-get install --yes --quiet=2 --no-install-recommends "${missing[@]}" >/dev/null && return
    echo "cannot install them. On Debian or Ubuntu, run as root: apt-get install ${missing[*]}" >&2
    return 1
}

# native_version CRATE: prints the version of the C or C++ library that a -sys crate contains.
native_version() {
    sed --quiet "/^name = \"$1\"/{n;s/.*+[a-z.]*\(.*\)\"/\1/p}" "$OTTLA_ROOT/Cargo.lock"
}

# download_rocksdb VERSION WORK: puts conda-forge's static library into WORK/lib, with the C++ library.
download_rocksdb() {
    local conda platform
    conda=$(type -P micromamba mamba conda | head --lines=1)
    [ -n "$conda" ] || return 1
    platform=$(uname --machine)
    echo "downloading RocksDB $1 from conda-forge" >&2
    "$conda" create --yes --quiet --prefix "$2/env" --override-channels --channel conda-forge \
        "rocksdb=$1=*default" "libstdcxx-devel_linux-${platform#x86_}" >&2 &&
        cp "$2"/env/lib/librocksdb.a "$(find "$2/env" -name libstdc++.a -print -quit)" "$2/lib" &&
        c++ -fPIC -c "$OTTLA_ROOT/deploy/snappy-overload.cc" -o "$2/snappy-overload.o" &&
        ar rs "$2/lib/librocksdb.a" "$2/snappy-overload.o"
}

# compile_rocksdb VERSION WORK: puts a static library compiled from the crate's sources into WORK/lib.
compile_rocksdb() {
    echo "compiling RocksDB $1, once: 20 to 30 minutes on two cores (with micromamba installed it is downloaded)" >&2
    cargo build --locked --release --manifest-path "$OTTLA_ROOT/Cargo.toml" --target-dir "$2/target" \
        --package librocksdb-sys &&
        cp "$2"/target/release/build/librocksdb-sys/*/out/librocksdb.a "$2/lib"
}

# Points cargo at one static RocksDB for all profiles and clones. A ROCKSDB_LIB_DIR of the user's own is kept.
prepare_rocksdb() {
    [ -z "${ROCKSDB_LIB_DIR:-}" ] || return 0
    local version library
    version=$(native_version librocksdb-sys)
    library=$OTTLA_CACHE/ottla-rocksdb-$version
    mkdir -p "$OTTLA_CACHE"
    (
        flock 9
        [ ! -d "$library" ] || exit 0
        work=$library.partial
        rm -rf "$work" && mkdir -p "$work/lib" &&
            { download_rocksdb "$version" "$work" || compile_rocksdb "$version" "$work"; } &&
            mv "$work/lib" "$library" && rm -rf "$work"
    ) 9>"$library.lock" || return
    export ROCKSDB_LIB_DIR=$library ROCKSDB_STATIC=1
}

# prepare_build [PACKAGE...]: everything that `cargo build` needs, and these packages.
prepare_build() {
    if ! command -v cargo >/dev/null; then
        echo "cargo is missing: install Rust with rustup first" >&2
        return 1
    fi
    # RocksDB is C++, and bindgen loads libclang.
    install_packages build-essential libclang-dev "$@" && prepare_rocksdb
}
