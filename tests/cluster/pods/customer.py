"""Creates an Order every second as the pod's service account, and logs each that the API has acknowledged."""

import json
import ssl
import time
import uuid
from http.client import HTTPException
from pathlib import Path
from urllib.request import Request, urlopen

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
ORDERS = "https://kubernetes.default.svc/apis/example.com/v1/namespaces/shop/orders"

tls = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
# Read only once, so that every later server has to accept the token of the first.
token = (ACCOUNT / "token").read_text()
headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}

while True:
    name = str(uuid.uuid4())
    order = {"apiVersion": "example.com/v1", "kind": "Order", "metadata": {"name": name}}
    try:
        with urlopen(Request(ORDERS, json.dumps(order).encode(), headers), timeout=10, context=tls):
            print("created", name, flush=True)
    except (OSError, HTTPException) as error:
        print("failed:", error, flush=True)
    time.sleep(1)
