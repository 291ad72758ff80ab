"""The comparison must see every difference, except for what the masks remove."""

import time
import unittest
from http.client import RemoteDisconnected
from unittest import mock

from ..support.testbed import Client
from .compare import compare, group, worst_aspect
from .documents import Json, compact
from .intended import Intended, classify
from .pair import Exchange, Pair
from .report import ALL, Report
from .server import Response, Server

TODAY = time.strftime("%F", time.gmtime())


def accepted(**body: Json) -> Response:
    return Response(200, compact(body).encode())


def unanswered() -> Response:
    """Returns what the client makes of a server that closes the connection, as kube-apiserver does when it panics."""
    with mock.patch.object(Client, "begin") as begin:
        begin.return_value.getresponse.side_effect = RemoteDisconnected("closed")
        return Server("https://127.0.0.1", "token").get("/")


def rejected(*fields: str, message: str = "m") -> Response:
    causes = [{"field": field, "reason": "FieldValueInvalid", "message": message} for field in fields]
    return Response(422, compact({"reason": "Invalid", "details": {"causes": causes}}).encode())


def exchange(reference: list[Response], candidate: Response) -> Exchange:
    """The reference gives its responses in turn. Nothing connects to the servers."""
    pair = Pair(Server("https://127.0.0.1", ""), Server("https://127.0.0.1", ""), resends=len(reference) - 1)
    responses = iter(reference)
    return pair.exchange("PUT /a", lambda server: next(responses) if server is pair.reference else candidate)


class Comparison(unittest.TestCase):
    def test_masks_hide_what_servers_choose(self) -> None:
        for want, got in [
            ("00000000-0000-0000-0000-000000000001", "abcdef01-0000-0000-0000-000000000002"),
            (f"{TODAY}T01:02:03Z", f"{TODAY}T04:05:06Z"),
            ({"resourceVersion": "17"}, {"resourceVersion": "230"}),
            ("10.0.1.2", "10.0.3.4"),
            (30001, 32767),
            ({"managedFields": [{"manager": m} for m in "ab"]}, {"managedFields": [{"manager": m} for m in "ba"]}),
        ]:
            self.assertEqual(worst_aspect(compare(accepted(a=want), accepted(a=got))), "", want)

    def test_masks_hide_nothing_else(self) -> None:
        for want, got in [
            ("2020-01-02T03:04:05Z", "2020-01-02T03:04:06Z"),
            ({"resourceVersion": "17"}, {}),
            ("110.0.1.2", "110.0.3.4"),
            (130001, 130002),
            ("5s", "6s"),
            (1, 1.0),
            (1, True),
            ([], None),
            ([1, 2], [2, 1]),
        ]:
            self.assertEqual(worst_aspect(compare(accepted(a=want), accepted(a=got))), "object", want)

    def test_each_difference_has_its_aspect(self) -> None:
        for aspect, want, got in [
            ("status", rejected("a"), accepted()),
            ("causes", rejected("a"), rejected("b")),
            ("message", rejected("a"), rejected("a", message="other")),
            ("message", rejected("a"), rejected("a", "a")),
            ("order", rejected("a", "b"), rejected("b", "a")),
            ("object", Response(200, b"{}", changed=True), Response(200, b"{}", changed=False)),
            ("table", accepted(kind="Table", rows=["a"]), accepted(kind="Table", rows=["b"])),
            ("protobuf", Response(200, b"k8s\0\x08\x01"), Response(200, b"k8s\0\x08\x01\x12\x00")),
            ("warnings", Response(200, b"{}", ['299 - "a"']), accepted()),
        ]:
            self.assertEqual(worst_aspect(compare(want, got)), aspect)

    def test_a_group_ignores_values_and_positions(self) -> None:
        found = compare(rejected("spec.ports[3].name", message='"web" exceeds 15'), accepted())
        self.assertEqual(group(found), "status: 422 but 200: ports.name: _ exceeds N")

    def test_order_counts_unless_the_references_own_varies(self) -> None:
        self.assertEqual(worst_aspect(exchange([rejected(*"abc")] * 2, rejected(*"cba")).differences), "order")
        self.assertTrue(exchange([rejected(*"abc"), rejected(*"bca")], rejected(*"cba")).varies)
        self.assertFalse(exchange([rejected(*"abc"), rejected(*"bca")], rejected(*"ab")).varies)

    def test_a_listed_difference_does_not_hide_another(self) -> None:
        listed = [Intended("why", ["object"], "^/a"), Intended("other", ["object"], "^/b", request="^POST")]
        unlisted, reasons = classify(exchange([accepted(a=1, b=1)], accepted(a=2, b=2)), listed)
        self.assertEqual((group(unlisted), reasons), ("object: /b", {"why"}))

    def test_a_listed_difference_is_no_agreement(self) -> None:
        report = Report()
        report.count(exchange([unanswered()], rejected("a")), [])
        self.assertEqual((report.differing[ALL], report.unlisted[ALL]), (1, 0))
