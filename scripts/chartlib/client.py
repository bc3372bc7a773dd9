"""A client that never resends a request."""

import socket
import ssl
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from chartlib.tools import Failed

NODE_PORT = 6379
GATEWAY_PORT = 6380


class Connection:
    def __init__(self, stream: socket.socket) -> None:
        self.stream, self.replies = stream, stream.makefile("rb")

    def close(self) -> None:
        self.replies.close()
        self.stream.close()

    def call(self, *arguments: str) -> Any:
        request = "".join(f"${len(it.encode())}\r\n{it}\r\n" for it in arguments)
        self.stream.sendall(f"*{len(arguments)}\r\n{request}".encode())
        return self.read()

    def read(self) -> Any:
        line = self.replies.readline().decode()
        kind, text = line[:1], line[1:-2]
        if not line:
            raise ConnectionError("closed")
        if kind == "-":
            raise Failed(text)
        if kind == "*":
            return [self.read() for _ in range(int(text))]
        if kind == "$":
            return None if text == "-1" else self.replies.read(int(text) + 2)[:-2].decode()
        return text


@dataclass(frozen=True)
class Login:
    password: str
    certificates: Path | None = None
    user: str = "default"

    def connect(self, ip: str, port: int) -> Connection:
        stream = socket.create_connection((ip, port), timeout=1)
        stream.settimeout(35)  # longer than gateway-timeout
        if self.certificates:
            context = ssl.create_default_context(cafile=self.certificates / "ca.crt")
            context.check_hostname = False
            context.load_cert_chain(self.certificates / "tls.crt", self.certificates / "tls.key")
            stream = context.wrap_socket(stream)
        connection = Connection(stream)
        connection.call("AUTH", self.user, self.password)
        return connection

    def call(self, ip: str, *arguments: str, port: int = NODE_PORT) -> Any:
        with closing(self.connect(ip, port)) as connection:
            return connection.call(*arguments)

    def is_refused(self, ip: str) -> bool:
        try:
            self.call(ip, "PING")
        except Failed as error:
            return str(error).startswith("WRONGPASS")
        return False

    def info(self, ip: str, *sections: str) -> dict[str, str]:
        return dict(line.split(":", 1) for line in self.call(ip, "INFO", *sections).splitlines() if ":" in line)
