"""Lists the jobs of a cluster over gRPC. Needs `pip install grpcio-tools`, and the checkout's
directory proto/proto in PYTHONPATH."""

import os
from pathlib import Path

import grpc

messages, services = grpc.protos_and_services("holdfast/v1/control.proto")

credentials = grpc.composite_channel_credentials(
    grpc.ssl_channel_credentials(Path(os.environ["HOLDFAST_CA_FILE"]).read_bytes()),
    grpc.access_token_call_credentials(os.environ["HOLDFAST_TOKEN"]),
)
address = os.environ.get("HOLDFAST_COORDINATOR", "127.0.0.1:7420")
with grpc.secure_channel(address, credentials) as channel:
    control = services.ControlStub(channel)
    for job in control.ListJobs(messages.ListJobsRequest(), timeout=30).jobs:
        print(job.id, job.kind, job.state)
