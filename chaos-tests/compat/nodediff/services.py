"""Creates many Services with 15 endpoints each, and one Service whose changes a node can observe."""
import ipaddress
from concurrent.futures import ThreadPoolExecutor

from apidiff.client import Json

from .api import Api, collection

ENDPOINTS = 15
PER_NAMESPACE = 100
PORT = 8099
# No packet is sent to these endpoints.
FIRST_ENDPOINT = ipaddress.ip_address("10.128.0.1")
# The observed Service is the last by name and by age. Its only endpoint is one of the node's `TARGETS`.
OBSERVED = "zz"
OBSERVED_ADDRESS = "10.96.0.100"
TARGETS = ["192.0.2.250", "192.0.2.251"]


def create(kubeconfig: str, count: int) -> None:
    def fill(first: int) -> None:
        api, namespace = Api(kubeconfig), f"services-{first}"
        api.create("Namespace", "", namespace, {})
        for number in range(first, min(first + PER_NAMESPACE, count)):
            addresses = [str(FIRST_ENDPOINT + number * ENDPOINTS + index) for index in range(ENDPOINTS)]
            _create_service(api, namespace, f"s{number}", addresses, {})

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(fill, range(0, count, PER_NAMESPACE)))
    api = Api(kubeconfig)
    api.create("Namespace", "", OBSERVED, {})
    _create_service(api, OBSERVED, OBSERVED, TARGETS[:1], {"clusterIP": OBSERVED_ADDRESS})


def endpoints(addresses: list[str]) -> Json:
    return {"endpoints": [{"addresses": [address], "conditions": {"ready": True}} for address in addresses]}


def observed_slice() -> str:
    return f"{collection('EndpointSlice', OBSERVED)}/{OBSERVED}"


def _create_service(api: Api, namespace: str, name: str, addresses: list[str], spec: Json) -> None:
    ports = [{"name": "http", "port": PORT, "protocol": "TCP"}]
    api.create("Service", namespace, name, {"spec": {"ports": ports} | spec})
    labels = {"kubernetes.io/service-name": name}
    head = {"metadata": {"labels": labels}, "addressType": "IPv4", "ports": ports}
    api.create("EndpointSlice", namespace, name, head | endpoints(addresses))
