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

# conda-forge builds RocksDB for these processors, with glibc.
has_prebuilt_rocksdb() {
    [[ $(uname --machine) =~ ^(x86_64|aarch64)$ ]] && getconf GNU_LIBC_VERSION >/dev/null 2>&1
}

# download_rocksdb VERSION WORK: puts conda-forge's static library into WORK/lib, with the C++ library.
download_rocksdb() {
    local sources=$OTTLA_ROOT/deploy/rocksdb python=$2/venv/bin/python
    install_packages python3 python3-venv || return
    echo "downloading RocksDB $1 from conda-forge" >&2
    if ! {
        python3 -m venv "$2/venv" &&
            "$python" -m pip install --quiet --disable-pip-version-check --only-binary :all: --no-compile \
                --requirement "$sources/requirements.txt" &&
            "$python" "$sources/download.py" "$1" "$2/lib"
    } >&2; then
        echo "cannot download RocksDB $1, for the reason above. The download needs Python 3.10 or newer, PyPI and" \
            "conda-forge; PIP_INDEX_URL and CONDA_CHANNEL_ALIAS name mirrors of them." \
            "To let cargo compile RocksDB instead, in 20 to 30 minutes on two cores, set ROCKSDB_COMPILE=1." >&2
        return 1
    fi
    c++ -fPIC -c "$sources/snappy-overload.cc" -o "$2/snappy-overload.o" &&
        ar rs "$2/lib/librocksdb.a" "$2/snappy-overload.o"
}

# compile_rocksdb VERSION WORK: puts a static library compiled from the crate's sources into WORK/lib.
compile_rocksdb() {
    echo "this platform has no prebuilt RocksDB $1. Compiling it, once: 20 to 30 minutes on two cores" >&2
    cargo build --locked --release --manifest-path "$OTTLA_ROOT/Cargo.toml" --target-dir "$2/target" \
        --package librocksdb-sys &&
        cp "$2"/target/release/build/librocksdb-sys/*/out/librocksdb.a "$2/lib"
}

# Points cargo at one static RocksDB for all profiles and clones.
# ROCKSDB_LIB_DIR and ROCKSDB_COMPILE are variables of librocksdb-sys. If the user has set one, it decides.
prepare_rocksdb() {
    [[ -z ${ROCKSDB_LIB_DIR:-} && ! ${ROCKSDB_COMPILE:-} =~ ^(1|true)$ ]] || return 0
    local version library provide=download_rocksdb
    has_prebuilt_rocksdb || provide=compile_rocksdb
    version=$(native_version librocksdb-sys)
    library=$OTTLA_CACHE/ottla-rocksdb-$version
    mkdir -p "$OTTLA_CACHE"
    (
        flock 9
        [ ! -d "$library" ] || exit 0
        work=$library.partial
        rm -rf "$work" && mkdir -p "$work/lib" && "$provide" "$version" "$work" &&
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
