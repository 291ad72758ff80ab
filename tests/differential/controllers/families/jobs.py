"""The controller that deletes finished Jobs after their TTL."""

from random import Random

from ....support.testbed import Request
from ..history import NOW, History, Object

LONG_AGO = "2020-01-01T00:00:00Z"
SHORT_TTL_SECONDS = 2
TTLS = [None, 0, SHORT_TTL_SECONDS, 86_400, 2**31 - 1]
CONDITIONS = [["SuccessCriteriaMet", "Complete"], ["FailureTarget", "Failed"], ["FailureTarget"]]


def generate(history: History, random: Random) -> None:
    job = history.new("Job", held=random.random() < 0.2)
    pod = history.new("Pod", held=random.random() < 0.4)
    history.step(
        job.create(spec={"ttlSecondsAfterFinished": random.choice(TTLS)}),
        pod.create(owners=[job.reference(blocks=True)]),
    )

    history.step(_finish(random, job), timer_seconds=SHORT_TTL_SECONDS)
    history.step(job.patch(spec={"ttlSecondsAfterFinished": random.choice(TTLS)}))
    history.release_all()


def _finish(random: Random, job: Object) -> Request:
    end = random.choice([LONG_AGO, NOW])
    types = random.choice(CONDITIONS)
    return job.set_status(
        startTime=LONG_AGO,
        completionTime=end if "Complete" in types else None,
        conditions=[{"type": name, "status": "True", "lastTransitionTime": end} for name in types],
    )
