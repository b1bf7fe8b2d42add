"""A service with login sessions: python3 app.py PORT

Before: dynamokv bucket set sessions --ttl 30m --max-age 12h --conflicts last-write-wins
"""

import hashlib
import json
import os
import secrets
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from dynamokv import DynamoClient, DynamoError

NODES = "http://127.0.0.1:8081,http://127.0.0.1:8082,http://127.0.0.1:8083"
store = DynamoClient(os.environ.get("DYNAMOKV_ENDPOINTS", NODES).split(","))


class Service(BaseHTTPRequestHandler):
    def do_GET(self):
        """GET /me says who is logged in."""
        session = store.get("sessions", self.key()).current
        if session is None:
            return self.answer(401, "log in first")
        try:
            store.renew("sessions", self.key())
        except DynamoError as error:
            if error.code == "key_not_found":
                return self.answer(401, "log in first")
            # Otherwise the session still lives. The next request renews it.
        self.answer(200, session.json()["user"])

    def do_POST(self):
        """POST /login begins a session for the user in the body. Check the password here."""
        user = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        token = secrets.token_hex(32)
        store.put_blind("sessions", key_of(token), {"user": user})
        self.answer(200, "welcome", f"session={token}; HttpOnly; SameSite=Lax; Path=/")

    def do_DELETE(self):
        """DELETE /login ends the session. If the store cannot do that, the user must know."""
        store.delete("sessions", self.key())
        self.answer(200, "goodbye", "session=; Max-Age=0; Path=/")

    def key(self):
        cookies = (self.headers.get("Cookie") or "").split("; ")
        return key_of(next((cookie[8:] for cookie in cookies if cookie.startswith("session=")), ""))

    def answer(self, status, text, cookie=None):
        self.send_response(status)
        if cookie:
            self.send_header("Set-Cookie", cookie)
        self.end_headers()
        self.wfile.write(f"{json.dumps(text)}\n".encode())

    def handle_one_request(self):
        try:
            super().handle_one_request()
        except DynamoError as error:
            self.answer(503 if error.retriable else 500, f"try again: {error}")


def key_of(token):
    """The store never sees the token. So nobody who can list its keys can use a session."""
    return hashlib.sha256(token.encode()).hexdigest()


server = ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Service)
print(f"http://127.0.0.1:{server.server_port}", flush=True)
server.serve_forever()
