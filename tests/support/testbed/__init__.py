"""What Python tests and benchmarks share: servers, a client, a reflector and a kubelet. See ../README.md."""

from . import retries
from .bulk import Bulk
from .client import Client, fetch, tls_context
from .commands import ISSUER, apiserver_flags, component_command, dev_command
from .kubelet import Kubelet
from .kuorum import KuorumStack
from .messages import (
    APPLY,
    JSON,
    JSON_PATCH,
    MERGE_PATCH,
    NO_RESPONSE,
    PROTOBUF,
    STRATEGIC_PATCH,
    TABLE,
    Request,
    RequestFailed,
    Response,
)
from .ports import free_port, free_ports
from .process import START_SECONDS, Process, command_of, run, terminate, wait_for_exit
from .processes import TOKEN, Processes
from .reflector import Reflector
from .stack import Stack
from .upstream import EnvtestStack, UpstreamStack
from .wait import SetupError, until, until_none

__all__ = [
    "APPLY",
    "ISSUER",
    "JSON",
    "JSON_PATCH",
    "MERGE_PATCH",
    "NO_RESPONSE",
    "PROTOBUF",
    "START_SECONDS",
    "STRATEGIC_PATCH",
    "TABLE",
    "TOKEN",
    "Bulk",
    "Client",
    "EnvtestStack",
    "Kubelet",
    "KuorumStack",
    "Process",
    "Processes",
    "Reflector",
    "Request",
    "RequestFailed",
    "Response",
    "SetupError",
    "Stack",
    "UpstreamStack",
    "apiserver_flags",
    "command_of",
    "component_command",
    "dev_command",
    "fetch",
    "free_port",
    "free_ports",
    "retries",
    "run",
    "terminate",
    "tls_context",
    "until",
    "until_none",
    "wait_for_exit",
]
