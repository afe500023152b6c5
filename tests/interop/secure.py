"""Real stores that take only TLS, and the folders of their users."""

import contextlib
import json
import re
import shutil
import socket
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor

from cluster import PATIENCE_SECONDS, output, wait_until
from launcher import Server


class Home(contextlib.ExitStack):
    """A folder in which commands and stores run. `admin` in it is an administrator's folder."""

    def __init__(self, path, program):
        super().__init__()
        self.path, self.program = path, program
        self.addresses = []

    def __truediv__(self, name):
        return self.path / name

    def run(self, line, certs="admin"):
        """Runs a command of `pinion`, as the administrator by default."""
        env = {"PINION_TIMEOUT": f"{PATIENCE_SECONDS}s"}
        env |= {"PINION_CERTS": certs} if certs else {}
        env |= {"PINION_CONNECT": ",".join(self.addresses)} if self.addresses else {}
        return output(self.program, *line.split(), cwd=self.path, env=env)

    def start(self, name, *options):
        """Starts a store, which joins the earlier ones. Returns its process."""
        flags = ["--memory", "1G", "--status", "127.0.0.1:0", *options]
        flags += ["--join", self.addresses[0]] if self.addresses else []
        server = Server(self.program, name, self / f"{name}.log", *flags, cwd=self.path, env={})
        self.addresses.append(self.enter_context(server).address)
        return server

    def status_address(self, name):
        def find():
            return re.search(r"://([0-9.:]+)/metrics", (self / f"{name}.log").read_text())

        wait_until(find)
        return find()[1]

    def regions(self):
        return list(map(json.loads, self.run("cluster regions --output json").splitlines()))

    def add_user(self, name, rights):
        """Makes a user with the folders NAME and NAME-token, and waits until all stores know it."""
        self.run(f"user add {name} {rights}")
        self.run(f"cert client {name} --out {name}")
        self.run(f"token create {name} --out {name}-token")
        self.wait_until_known(f"{name}-token")

    def wait_until_known(self, certs):
        for address in self.addresses:
            wait_until(lambda address=address: self._admits(address, certs))

    def token(self, user):
        return (self / f"{user}-token/token").read_text().strip()

    def mix(self, folder, **sources):
        """Fills a folder with ca.crt, tls.crt and tls.key of other folders. Returns it."""
        folder.mkdir(exist_ok=True)
        for part, source in sources.items():
            name = {"ca": "ca.crt", "crt": "tls.crt", "key": "tls.key"}[part]
            shutil.copy(self / source / name, folder)
        return folder

    def context(self, user=None):
        """Python's stock settings for TLS, with a user's certificate or with none."""
        context = ssl.create_default_context(cafile=self / "admin/ca.crt")
        if user:
            context.load_cert_chain(self / user / "tls.crt", self / user / "tls.key")
        return context

    def _admits(self, address, certs):
        with contextlib.suppress(subprocess.CalledProcessError):
            return self.run(f"user whoami --connect {address}", certs)


def found_cluster(home):
    """Starts three stores, which each lead a region of the keys under `app/`."""
    home.run("init --secure --data-dir 1")
    home.start("1")
    for name, token in zip("23", home.run("token create --join --count 2").split()):
        home.start(name, "--join-token", token)
    home.run("cluster status --wait")
    home.run("cluster balance off")
    home.run("cluster split app/h app/p")
    home.run("cluster split --txn app/h app/p")
    home.run("cluster status --wait")
    for index, region in enumerate(home.regions()):
        home.run(f"cluster transfer-leader {region['id']} {index % 3 + 1}")
    home.add_user("app", "--write app/")
    home.add_user("reader", "--read app/")


@contextlib.contextmanager
def server_that_is_no_store(folder, version=ssl.TLSVersion.TLSv1_3):
    """Yields the address for one connection, on which nothing but a handshake may come."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "tls.crt", folder / "tls.key")
    context.maximum_version = version

    def receive():
        stream, _ = listener.accept()
        with contextlib.suppress(OSError), context.wrap_socket(stream, server_side=True) as tls:
            return tls.recv(1)

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        listener.settimeout(PATIENCE_SECONDS)
        received = pool.submit(receive)
        yield f"127.0.0.1:{listener.getsockname()[1]}"
        assert not received.result()
