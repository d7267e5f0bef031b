"""Calls the parts of `backup` and `restore` as a mover does, and keeps the files in memory.

It runs the verbs directly, because the agent's `call` command does not pass streams."""

import json
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor, as_completed

ENVIRONMENT = """export DB_SECRETS=/run/db/secrets DB_TLS=$(cat /run/db/tls-stage)
export DB_REQUEST=/run/db/test-request-$$ DB_RESULT=/run/db/test-result-$$ DB_DURABILITY=Async
export DB_SELF_ID=$BACKLOT_MEMBER PYTHONPATH=/db/lib; echo "$REQUEST" > $DB_REQUEST
"$@"; code=$?; if [ -e $DB_RESULT ]; then echo >&2; cat $DB_RESULT >&2; fi; exit $code"""
REQUEST = """import json, sys, member
method, path, body, user = json.load(sys.stdin)
print(json.dumps(member.call(path, method, body, None, 90, member.login_of(user, "current"))))"""


class Failure(Exception):
    pass


def finish(process, content=b""):
    """Returns the standard output and the last line of the standard error."""
    output, errors = process.communicate(content)
    if process.returncode:
        raise Failure(f"exit code {process.returncode}: {errors.decode()}")
    return output, errors.strip().rpartition(b"\n")[2]


class Cluster:
    def __init__(self, containers):
        self.engine = os.environ["ENGINE"]
        self.containers = {self.member_id(it): it for it in containers}
        self.members = list(self.containers)
        self.data_members = self.members  # the verbs do not see the others

    def member_id(self, container):
        command = [self.engine, "exec", container, "printenv", "BACKLOT_MEMBER"]
        return subprocess.check_output(command, text=True).strip()

    def start(self, member, *command, **variables):
        members = [{"id": it, "component": "data", "state": "joined"} for it in self.data_members]
        variables["REQUEST"] = json.dumps({"members": members})
        options = [f"--env={key}={it}" for key, it in variables.items()]
        shell = [self.containers[member], "sh", "-c", ENVIRONMENT, "sh", *command]
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        return subprocess.Popen([self.engine, "exec", "-i", *options, *shell], **pipes)

    def python(self, member, code, content=b""):
        return finish(self.start(member, "python3", "-SB", "-c", code), content)[0]

    def call(self, method, path, body="", user="admin"):
        request = json.dumps([method, path, body, user]).encode()
        return json.loads(self.python(self.members[0], REQUEST, request))

    def restore(self, part, backup, member=None, version="1.0.0"):
        variables = {"DB_VERB": "restore", "DB_PARAM_PART": part, "DB_PARAM_VERSION": version}
        process = self.start(member or self.members[0], "/db/verbs/restore", **variables)
        request = {"members": self.members, "plan": backup.plan, "files": backup.files}
        process.stdin.write(json.dumps(request).encode() + b"\n")
        process.stdin.flush()
        for name, offset, length in filter(None, map(bytes.split, process.stdout)):
            process.stdin.write(backup.contents[name.decode()][int(offset) :][: int(length)])
            process.stdin.flush()
        return json.loads(finish(process)[1])

    def load(self, backup):
        """After a failure, the other calls end at the next `begin`."""
        pool = ThreadPoolExecutor(len(self.members))
        calls = [pool.submit(self.restore, "load", backup, it) for it in self.members]
        for call in as_completed(calls):
            call.result()


class Backup:
    def __init__(self, cluster, members=None):
        self.cluster, self.members = cluster, members or cluster.members
        self.set, self.plan, self.files, self.contents = os.urandom(8).hex(), None, [], {}
        self.plan = json.loads(self.call(self.members[0], "begin")[0])

    def call(self, member, part, **request):
        variables = {"DB_VERB": "backup", "DB_PARAM_PART": part, "DB_PARAM_SET": self.set}
        process = self.cluster.start(member, "/db/verbs/backup", **variables)
        request = {"members": self.members, "plan": self.plan, "previous": None} | request
        output, result = finish(process, json.dumps(request).encode() + b"\n")
        return output, json.loads(result)

    def store(self, member, name, content, attributes):
        self.contents[name] = bytearray(content)
        file = {"name": name, "member": member, "bytes": len(content), "attributes": attributes}
        self.files.append(file)

    def read_files(self):
        """Reads one member after the other, so no call can depend on a concurrent one."""
        for member in self.members:
            for listed in json.loads(self.call(member, "list")[0]):
                content, result = self.call(member, "file", **listed)
                self.store(member, listed["name"], content, result["output"])

    def commit(self):
        """Returns the coordinator's result."""
        results = [self.call(it, "commit", files=self.files) for it in self.members]
        for member, (content, _) in zip(self.members, results):
            self.store(member, f"commit.{member}", content, {})
        return results[0][1]
