"""Prints a shell script that starts all pods of packaging/kubernetes on one machine."""

import pathlib
import shlex
import sys

import yaml

documents = [
    document
    for file in sorted(pathlib.Path(sys.argv[1]).glob("*.yaml"))
    for document in yaml.safe_load_all(file.read_text())
]
for document in documents:
    if document["kind"] != "StatefulSet":
        continue
    name, spec = document["metadata"]["name"], document["spec"]
    first = spec.get("ordinals", {}).get("start", 0)
    for number in range(first, first + spec["replicas"]):
        pod = f"{name}-{number}"
        address = f"127.0.0.{number}"
        print(f"echo {address} {pod}.{spec['serviceName']} >>/etc/hosts")
        values = {
            "$(POD_NAME)": pod,
            "$(NODE_ID)": str(number),
            # All pods share the machine's ports and files.
            "0.0.0.0": address,
            "/var/lib/holdfast": f"/var/lib/holdfast/{pod}",
        }
        container = spec["template"]["spec"]["containers"][0]
        variables = [f"{it['name']}={it['value']}" for it in container["env"] if "value" in it]
        command = ["env", *variables, "holdfast", *container["args"]]
        # Real pods share no directory, so the manifests allow none.
        command.append("--external-io-allow-dir=/var/backups/holdfast")
        for placeholder, value in values.items():
            command = [word.replace(placeholder, value) for word in command]
        print(shlex.join(command), ">/dev/null 2>&1 &")
