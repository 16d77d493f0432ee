"""Tests of `ottla profile`, and of the precedence of profiles, options and variables."""

import contextlib
from dataclasses import replace
from pathlib import Path

from harness.assertions import contains, equal
from harness.cli import Cli

NOWHERE = "127.0.0.1:1"


def test_a_profile_is_a_private_file_that_no_variable_redirects(cli: Cli, tmp_path: Path) -> None:
    identity = cli.run("cluster id").out
    home = {"XDG_CONFIG_HOME": str(tmp_path)}
    plain = replace(cli, bootstrap="", env=home)
    given = tmp_path / "client.properties"
    given.write_text(f"bootstrap.servers={NOWHERE}\n")
    plain.run("profile create test -b", cli.bootstrap, "--command-config", given, "-X", "client.id=me")
    file = tmp_path / "ottla/profiles/test.properties"
    equal(file.stat().st_mode & 0o777, 0o600, "the mode")
    contains(file.read_text(), ["client.id=me"], "the file")
    contains(plain.run("profile create test", code=1).err, ["already exists"], "a second time")
    (row,) = plain.run("profile list").rows
    equal((row["PROFILE"], row["BROKERS"]), ("test", cli.bootstrap), "the list")

    exported = replace(plain, env={**home, "OTTLA_PROFILE": "test"})
    equal(exported.run("cluster id").out, identity, "with the variable")
    ambiguous = replace(exported, bootstrap=NOWHERE)
    contains(ambiguous.run("cluster id", code=2).err, ["OTTLA_PROFILE and OTTLA_BOOTSTRAP"], "with both variables")
    equal(ambiguous.run("cluster id --profile test").out, identity, "with the option")
    contains(exported.run("cluster id --timeout 100ms -b", NOWHERE, code=1).err, [NOWHERE], "with -b")

    plain.run("profile delete test")
    contains(exported.run("cluster id", code=3).err, ["no profile test"], "after the deletion")


def test_a_profile_finds_its_files_from_another_directory(cli: Cli, tmp_path: Path) -> None:
    plain = replace(cli, bootstrap="", env={"XDG_CONFIG_HOME": str(tmp_path)})
    (tmp_path / "cluster.properties").write_text("id=me\n")
    (tmp_path / "client.properties").write_text(
        "config.providers=file\n"
        "config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n"
        "client.id=${file:cluster.properties:id}\n"
        "ssl.ca.location=ca.pem\n"
    )
    with contextlib.chdir(tmp_path):
        plain.run("profile create test --command-config client.properties -b", cli.bootstrap)
    equal(plain.run("cluster id --profile test").out, cli.run("cluster id").out, "the cluster")
    saved = (tmp_path / "ottla/profiles/test.properties").read_text()
    contains(saved, [f"ssl.ca.location={tmp_path}/ca.pem"], "the file")
