#!/usr/bin/env bash
# Edition 2024's `import option` imports a file for use in options only. In protoc 35.1 (grpcio-tools 1.86.0) it does not
# cover a message of that file inside an option's Any value, so an import that only options use cannot always be converted.
# Seen: import: ok; import option: Could not find type "type.googleapis.com/Rule" stored in google.protobuf.Any.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check --no-deps grpcio-tools==1.86.0 setuptools
cat >rules.proto <<'PROTO'
edition = "2024";
import "google/protobuf/any.proto";
import "google/protobuf/descriptor.proto";
message Rule {}
extend google.protobuf.FileOptions { google.protobuf.Any rule = 5000; }
PROTO
compile() {
    echo "edition = '2024'; $1 'rules.proto'; option (rule) = { [type.googleapis.com/Rule] {} };" >m.proto
    venv/bin/python -m grpc_tools.protoc -I. -oout m.proto
}
compile import
if compile 'import option' 2>error; then exit 1; fi
echo "import: ok; import option: $(grep -o 'Could not find.*' error)"
