"""Calls the parts of `backup` and `restore` as a mover does, and keeps the files in memory.

It runs the verbs directly, because the agent's `call` command does not pass streams."""

import json
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

ENGINE = os.environ["ENGINE"]
ENVIRONMENT = """cd /run/db; config=cassandra.yaml
export DB_SECRETS=$PWD/secrets DB_RESULT=$PWD/test-result DB_MEMBERS=$PWD/test-members
export DB_REQUEST=$PWD/test-request DB_DEADLINE_SECONDS=600 PYTHONPATH=/db/lib DB_TLS=Disabled
if grep -q server.pem $config; then DB_TLS=Required; fi
export DB_SELF_ADDRESS=$(sed -n 's/^listen_address: //p' $config)
printf "$MEMBERS" > $DB_MEMBERS; echo '{"settings": {}}' > $DB_REQUEST; rm -f $DB_RESULT
"$@"; code=$?; if [ -e $DB_RESULT ]; then echo >&2; cat $DB_RESULT >&2; fi; exit $code"""


class Failure(Exception):
    pass


def fails(text, function, *arguments, **options):
    try:
        function(*arguments, **options)
    except Failure as error:
        assert text in str(error), error
    else:
        sys.exit(f"expected the error: {text}")
    print("ok", text, flush=True)


class Ring:
    def __init__(self, containers):
        self.members, self.table, self.volume_bytes = list(containers), "", 0
        hosts = [self.python(it, "print(jmx.read('LocalHostId'))").strip() for it in self.members]
        rows = zip(self.members, hosts)
        self.table = "".join(f"{it}\t0\t-\t-\t-\t-\t-\tjoined\t-\t{host}\n" for it, host in rows)

    def start(self, member, *command, **variables):
        variables |= {"MEMBERS": self.table, "DB_SELF_ID": member}
        variables["DB_VOLUME_BYTES_DATA"] = self.volume_bytes
        options = [f"--env={key}={it}" for key, it in variables.items()]
        command = [ENGINE, "exec", "-i", *options, member, "sh", "-c", ENVIRONMENT, "sh", *command]
        pipe = subprocess.PIPE
        return subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe)

    @staticmethod
    def finish(process, request=b""):
        """Returns the standard output and the last line of the standard error."""
        output, errors = process.communicate(request)
        if process.returncode:
            raise Failure(f"exit code {process.returncode}: {errors.decode()}")
        return output, errors.strip().rpartition(b"\n")[2]

    def python(self, member, code):
        code = f"import cql, jmx, os\n{code}\nprint(end='', flush=True); os._exit(0)"
        return self.finish(self.start(member, "python3", "-"), code.encode())[0].decode()

    def start_part(self, member, verb, part, backup_set=""):
        variables = {"DB_VERB": verb, "DB_PARAM_PART": part, "DB_PARAM_SET": backup_set}
        return self.start(member, f"/db/verbs/{verb}", **variables)

    def restore_part(self, member, part, backup):
        process = self.start_part(member, "restore", part)
        request = {"members": self.members, "plan": backup.plan, "files": backup.files}
        process.stdin.write(json.dumps(request).encode() + b"\n")
        process.stdin.flush()
        for name, offset, length in filter(None, map(bytes.split, process.stdout)):
            process.stdin.write(backup.contents[name.decode()][int(offset) :][: int(length)])
            process.stdin.flush()
        return json.loads(self.finish(process)[1])

    def load(self, backup):
        with ThreadPoolExecutor(len(self.members)) as pool:
            calls = [pool.submit(self.restore_part, it, "load", backup) for it in self.members]
            for call in calls:  # the other members would wait for a failed one
                call.add_done_callback(lambda it: it.exception() and abort(it.exception()))


def abort(error):
    print(error, flush=True)
    os._exit(1)


class Backup:
    def __init__(self, ring, members=None, previous=None):
        self.ring, self.members, self.previous = ring, members or ring.members, previous
        self.set, self.plan, self.files, self.contents = os.urandom(8).hex(), None, [], {}
        self.reused = []
        self.plan = json.loads(self.call(self.members[0], "begin")[0])

    def call(self, member, part, **request):
        previous = self.previous and {"plan": self.previous.plan, "files": self.previous.files}
        request = {"members": self.members, "plan": self.plan, "previous": previous} | request
        process = self.ring.start_part(member, "backup", part, self.set)
        output, result = self.ring.finish(process, json.dumps(request).encode() + b"\n")
        return output, json.loads(result)

    def store(self, member, name, content, attributes):
        self.contents[name] = memoryview(content)
        file = {"name": name, "member": member, "bytes": len(content), "attributes": attributes}
        self.files.append(file)

    def read_files(self):
        for member in self.members:
            for listed in json.loads(self.call(member, "list")[0]):
                name = listed["name"]
                if listed.get("reuse"):
                    [file] = [it for it in self.previous.files if it["name"] == name]
                    self.store(member, name, self.previous.contents[name], file["attributes"])
                    self.reused.append(name)
                else:
                    content, result = self.call(member, "file", **listed)
                    self.store(member, name, content, listed["attributes"] | result["output"])
        return self

    def commit(self):
        results = [self.call(it, "commit", files=self.files) for it in self.members]
        for member, (content, _) in zip(self.members, results):
            self.store(member, f"commit.{member}", content, {})
        self.result = results[0][1]
        return self
