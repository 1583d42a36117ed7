"""Checks the package, the archive and the Compose file without installing them."""

import json
import os
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

from support import ROOT, blocks, programs, run, until

VERSION = run(programs() / "tidemill", "--version").split()[1]
SERVERS = ["tidemill-coordinator", "tidemill-taskmanager"]
PROGRAMS = ["tidemill", "tidemill-jepsen", "tidemill-sql", *SERVERS]
CONFIGURATION = ["etc/needrestart/conf.d/tidemill.conf"]
COMMON_FILES = {
    *CONFIGURATION,
    *(f"usr/bin/{program}" for program in PROGRAMS),
    *(f"usr/lib/systemd/system/{server}.service" for server in SERVERS),
    *(f"usr/share/man/man8/{server}.8.gz" for server in SERVERS),
    *(f"usr/share/man/man1/{page}.1.gz" for page in ["tidemill", "tidemill-run", "tidemill-jepsen", "tidemill-sql"]),
    "usr/lib/sysusers.d/tidemill.conf",
    "usr/lib/tidemill/libtidemill_chaos.so",
    "usr/lib/tidemill/tidemill-jepsen-job",
    "usr/lib/tmpfiles.d/tidemill.conf",
    "usr/share/bash-completion/completions/tidemill",
    "usr/share/doc/tidemill/configuration.md",
    "usr/share/doc/tidemill/html/index.html",
    "usr/share/tidemill/tidemill.toml",
    "usr/share/fish/vendor_completions.d/tidemill.fish",
}


def files(folder: Path) -> set[str]:
    """Lists the files with content below a folder."""
    return {str(path.relative_to(folder)) for path in folder.rglob("*") if path.is_file() and path.stat().st_size}


class Package(unittest.TestCase):
    deb: Path
    scratch: Path
    package: Path
    archive: Path

    @classmethod
    def setUpClass(cls) -> None:
        dist = Path(os.environ["TIDEMILL_DIST"])
        cls.scratch = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.scratch.chmod(0o755)
        cls.package, cls.archive = cls.scratch / "package", cls.scratch / f"tidemill-{VERSION}"
        [cls.deb] = dist.glob(f"tidemill_{VERSION}_*.deb")
        run("dpkg-deb", "--raw-extract", cls.deb, cls.package)
        run("tar", "-C", cls.scratch, "-xf", *dist.glob("*.tar.gz"))

    def test_lintian_has_no_warning(self) -> None:
        run("lintian", "--allow-root", "--fail-on", "error,warning", self.deb)

    def test_the_package_has_all_files_and_dependencies(self) -> None:
        own = {"usr/share/doc/tidemill/copyright", "usr/share/zsh/vendor-completions/_tidemill"}
        self.assertEqual((COMMON_FILES | own) - files(self.package), set())
        self.assertEqual(files(self.package / "usr/bin"), set(PROGRAMS))
        conffiles = (self.package / "DEBIAN/conffiles").read_text().split()
        self.assertEqual(conffiles, [f"/{path}" for path in CONFIGURATION])
        self.assertIn("libc6 (>= ", run("dpkg-deb", "--field", self.deb, "Depends"))

    def test_the_archive_has_all_files_and_working_programs(self) -> None:
        own = {"install.sh", "postinst", "usr/share/doc/tidemill/LICENSE", "usr/share/zsh/site-functions/_tidemill"}
        self.assertEqual((COMMON_FILES | own) - files(self.archive), set())
        for program in PROGRAMS:
            self.assertEqual(run(self.archive / "usr/bin" / program, "--version"), f"{program} {VERSION}\n")

    def test_the_books_links_resolve(self) -> None:
        book = self.package / "usr/share/doc/tidemill/html"
        pages = {page: page.read_text() for page in book.rglob("*.html")}
        self.assertIn(book / "docs/operating.html", pages)
        broken: list[str] = []
        for page, text in pages.items():
            for path, anchor in re.findall(r'<(?:a|img) [^>]*(?:href|src)="([^"#:]*)(?:#([^"]*))?"', text):
                target = (page.parent / path).resolve() if path else page
                if not target.is_file() or (anchor and f'id="{anchor}"' not in pages[target]):
                    broken.append(f"{page.relative_to(book)}: {path}#{anchor}")
        self.assertEqual(broken, [])

    def test_systemd_accepts_the_units(self) -> None:
        for tree, prefix in [(self.package, "usr"), (self.archive, "usr/local")]:
            root = self.scratch / f"root-{tree.name}"
            shutil.copytree(tree / "usr", root / prefix, copy_function=os.link)
            (root / prefix / "lib/systemd/system/sysinit.target").write_text("[Unit]\n")
            units = [f"{server}.service" for server in SERVERS]
            done = subprocess.run(
                ["systemd-analyze", "verify", "--man=no", f"--root={root}", *units], capture_output=True
            )
            # An unknown setting is only a warning.
            self.assertEqual((done.returncode, done.stderr), (0, b""))

    def test_the_servers_start_with_the_shipped_options(self) -> None:
        if os.geteuid() != 0:
            print("SKIPPED: servers with the shipped options: not root")
            return
        keys = self.scratch / "keys"
        run(self.package / "usr/bin/tidemill", "security", "prepare", keys, "--coordinators", "127.0.0.1:6123")
        for options in [self.package / "usr/share/tidemill/tidemill.toml", ROOT / "packaging/compose/tidemill.toml"]:
            self.start("coordinator", 8081, options, f"-Dsecurity.join-file={keys}")
            self.start("taskmanager", 8082, options, f"-Dsecurity.join-file={keys}", "-Dtaskmanager.executor.user=bin")

    def start(self, role: str, port: int, options: Path, *overrides: str) -> None:
        """Runs a server without a network until it prints its admin port."""
        folder = self.scratch / f"{role}-{options.parent.name}"
        log = folder.with_suffix(".log")
        isolated = ["unshare", "--net", "--uts", "sh", "-ec", 'hostname c1; ip link set lo up; exec "$@"', "-"]
        command = [f"{self.package}/usr/bin/tidemill-{role}", f"--config={options}", f"-D{role}.dir={folder}"]
        with (
            log.open("w") as output,
            subprocess.Popen([*isolated, *command, *overrides], stdout=output, stderr=output) as server,
        ):
            try:
                until(f"the {role} listens", lambda: server.poll() is not None or f":{port}" in log.read_text())
                self.assertIsNone(server.poll(), log.read_text())
                self.assertNotIn("no effect", log.read_text())
            finally:
                server.kill()


class ComposeFile(unittest.TestCase):
    def setUp(self) -> None:
        command = [os.environ["TIDEMILL_COMPOSE"], "--profile=client", "config", "--format=json"]
        self.services = json.loads(run(*command, cwd=ROOT / "packaging/compose"))["services"]

    def test_the_file_and_the_manual_name_this_release(self) -> None:
        self.assertEqual({service["image"] for service in self.services.values()}, {f"tidemill:{VERSION}"})
        self.assertIn(f" tidemill:{VERSION} ", blocks("install.md", "Build the image")[0])

    def test_ports_are_published_on_loopback_only(self) -> None:
        hosts = {port.get("host_ip") for service in self.services.values() for port in service.get("ports", [])}
        self.assertEqual(hosts, {"127.0.0.1"})

    def test_each_containers_log_is_bounded(self) -> None:
        for service in self.services.values():
            self.assertEqual(service["logging"]["options"].keys(), {"max-size", "max-file"})

    def test_each_of_three_zones_has_a_coordinator_and_a_task_manager(self) -> None:
        for role in "cw":
            self.assertEqual([self.services[f"{role}{n}"]["environment"]["ZONE"] for n in "123"], ["a", "b", "c"])

    def test_workers_mount_no_keys_of_coordinators_or_clients(self) -> None:
        for name in ["w1", "w2", "w3"]:
            volumes = {mount["source"] for mount in self.services[name]["volumes"] if mount["type"] == "volume"}
            self.assertEqual(volumes, {name, "shared", "join-token"})
