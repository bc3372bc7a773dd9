"""An S3 server, SeaweedFS, on the pods' bridge."""

import json
import secrets
import subprocess
from pathlib import Path

from chartlib.container import NETWORK
from chartlib.tools import eventually, run

ENDPOINT = f"http://{NETWORK[1]}:8333"
BUCKET = "backups"


class Storage:
    def __init__(self, work: Path) -> None:
        self.key_id, self.key = "check", secrets.token_hex()
        home = work / "storage"
        home.mkdir()
        identity = {"name": "check", "actions": ["Admin", "Read", "Write", "List"],
                    "credentials": [{"accessKey": self.key_id, "secretKey": self.key}]}
        (home / "s3.json").write_text(json.dumps({"identities": [identity]}))
        options = f"""server -dir=. -ip={NETWORK[1]} -master.telemetry=false -volume.max=20
            -master.volumeSizeLimitMB=64 -volume.minFreeSpace=100MiB -s3 -s3.config=s3.json"""
        with (home / "log").open("w") as log:
            self.process = subprocess.Popen(["weed", *options.split()], cwd=home,
                                            stdout=log, stderr=log)
        eventually("the bucket exists", lambda: self.rclone("mkdir", "") == "", pause=1)

    def rclone(self, command: str, path: str, *options: str, stdin: str = "") -> str:
        remote = (f":s3,provider=Other,endpoint='{ENDPOINT}',access_key_id={self.key_id},"
                  f"secret_access_key={self.key}:{BUCKET}/{path}")
        return run("rclone", command, remote, *options, stdin=stdin)

    def put(self, path: str, text: str) -> None:
        self.rclone("rcat", path, stdin=text)

    def objects(self) -> set[str]:
        return set(self.rclone("lsf", "", "--recursive", "--files-only").splitlines())

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()
