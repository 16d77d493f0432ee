#!/usr/bin/env bash
# protoc 35.1 (grpcio-tools 1.86.0) compiles a proto2 message with the fields user_id and userId, and only warns that their
# JSON names conflict. The Python module that it generates cannot be imported with protobuf 7.37.1.
# Seen: TypeError: Couldn't build proto file into descriptor pool: duplicate json_name (userId)
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check --no-deps grpcio-tools==1.86.0 protobuf==7.37.1
echo 'syntax = "proto2"; message M { optional int32 user_id = 1; optional int32 userId = 2; }' >m.proto
venv/bin/python -m grpc_tools.protoc -I. --python_out=. m.proto
if venv/bin/python -c 'import m_pb2' 2>error; then exit 1; fi
grep TypeError error
