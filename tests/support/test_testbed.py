"""The client keeps, replaces and retries as the suites expect. The server is a mock on loopback."""

import threading
import time
import unittest
from collections import deque
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from testbed import NO_RESPONSE, Bulk, Client, Request, RequestFailed, retries, until

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}"
CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n{\r\n1\r\n}\r\n0\r\n\r\n"
BUSY = b"HTTP/1.1 429 Busy\r\nRetry-After: 0\r\nContent-Length: 0\r\n\r\n"
BROKEN = b"HTTP/1.1 500 Broken\r\nContent-Length: 0\r\n\r\n"
CUT_OFF = b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{}"
CUT_OFF_WATCH = b'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nc\r\n{"a":1}\n{"a"\r\n'
# After a response that ends with this, the mock closes the connection without having announced it.
CLOSE = b"<close>"
GET = Request("GET", "/")
POST = Request("POST", "/", {})


class Mock(ThreadingHTTPServer):
    def __init__(self, responses: tuple[bytes, ...]) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.responses = deque(responses)
        self.requests: list[Handler] = []
        self.closed = 0

    def shutdown_request(self, request: object) -> None:
        super().shutdown_request(request)
        self.closed += 1


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Mock

    def do_GET(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.server.requests.append(self)
        response = self.server.responses.popleft()
        self.wfile.write(response.removesuffix(CLOSE))
        self.close_connection = response.endswith(CLOSE)

    do_POST = do_GET


class ClientTest(unittest.TestCase):
    def serve(self, *responses: bytes) -> Client:
        self.mock = self.enterContext(Mock(responses))
        threading.Thread(target=self.mock.serve_forever, args=[0.01], daemon=True).start()
        self.addCleanup(self.mock.shutdown)
        url = f"http://127.0.0.1:{self.mock.server_port}"
        return self.enterContext(Client(url, "own", retries=retries.like_client_go))

    def connections(self) -> int:
        return len(set(self.mock.requests))

    def failure(self, client: Client, request: Request, timeout: float | None = None) -> int:
        with self.assertRaises(RequestFailed) as raised:
            client.require(request, timeout=timeout)
        return raised.exception.response.status

    def test_a_connection_is_kept_until_the_server_closes_it(self) -> None:
        client = self.serve(BROKEN, OK + CLOSE, OK)
        self.assertEqual([client.send(POST).status, client.send(POST).status, self.connections()], [500, 200, 1])

        until("the mock has closed the connection", lambda: self.mock.closed)
        self.assertEqual([client.send(POST).status, self.connections()], [200, 2])

    def test_a_response_that_was_not_read_ends_its_connection(self) -> None:
        client = self.serve(OK, OK)
        with client.stream(GET):
            pass
        self.assertEqual([client.get("/"), self.connections()], [{}, 2])

    def test_headers_of_a_request_repeat_and_replace_those_of_the_client(self) -> None:
        self.serve(OK).send(Request("GET", "/", headers=(("Group", "a"), ("Group", "b"))).with_token("other"))
        headers = self.mock.requests[0].headers
        self.assertEqual([headers.get_all("Group"), headers.get_all("Authorization")], [["a", "b"], ["Bearer other"]])

    def test_a_response_that_is_cut_off_is_none(self) -> None:
        client = self.serve(*[CUT_OFF + CLOSE] * 3)
        self.assertRaises(ConnectionError, client.send, GET)
        self.assertEqual(client.attempt(GET).status, NO_RESPONSE)
        self.assertEqual(self.failure(client, GET), NO_RESPONSE)

    def test_a_watch_that_is_cut_off_ends_with_its_last_whole_event(self) -> None:
        with self.serve(CUT_OFF_WATCH + CLOSE).watch(GET, 60) as events:
            self.assertEqual(list(events), [{"a": 1}])

    def test_client_go_retries_only_if_asked_to_and_ten_times(self) -> None:
        client = self.serve(BUSY, OK, BROKEN, *[BUSY] * 11)
        self.assertTrue(client.require(POST).ok)
        self.assertEqual([self.failure(client, POST), self.failure(client, POST)], [500, 429])
        self.assertFalse(self.mock.responses)

    def test_client_go_repeats_only_a_get_whose_connection_has_broken(self) -> None:
        client = self.serve(CLOSE, CLOSE, OK)
        self.assertEqual(self.failure(client, POST), NO_RESPONSE)
        self.assertTrue(client.require(GET).ok)

    def test_the_timeout_covers_all_attempts(self) -> None:
        client = self.serve(BUSY.replace(b"After: 0", b"After: 600"))
        began = time.monotonic()
        self.assertEqual(self.failure(client, GET, timeout=2), 429)
        self.assertLess(time.monotonic() - began, 60)

    def test_many_requests_share_so_many_connections_as_may_be_in_flight(self) -> None:
        requests = [Request("GET", f"/{number}") for number in range(10)]
        with Bulk(self.serve(*[OK, CHUNKED] * 5, CUT_OFF + CLOSE), in_flight=3) as bulk:
            self.assertEqual(
                [request for request, response in bulk.send_all(requests) if response.json == {}], requests
            )
            self.assertRaises(ConnectionError, list, bulk.send_all([GET]))
        self.assertEqual(self.connections(), 3)


if __name__ == "__main__":
    unittest.main()
