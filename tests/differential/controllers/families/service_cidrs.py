"""The controller that keeps a ServiceCIDR while an address depends on it alone."""

from ipaddress import IPv4Address
from random import Random

from ..history import History

# Above the servers' own range. Each history has a /26 of its own.
FIRST_ADDRESS = IPv4Address("10.1.0.0")
# Upstream gives the allocators this long to see a deletion.
GRACE_SECONDS = 10


def generate(history: History, random: Random) -> None:
    network = FIRST_ADDRESS + 64 * history.serial
    wide = history.new("ServiceCIDR")
    overlapping = history.new("ServiceCIDR")
    history.step(
        wide.create(spec={"cidrs": [f"{network}/26"]}),
        overlapping.create(spec={"cidrs": [f"{network}/{random.choice([26, 27, 28])}"]}),
    )

    service = history.new("Service")
    history.step(service.create(spec={"clusterIP": str(network + random.choice([5, 20, 40]))}))
    for each in random.sample(history.objects, len(history.objects)):
        history.step(each.delete(), timer_seconds=0 if each is service else GRACE_SECONDS)
