"""A service with login sessions: python3 app.py PORT

Setup: dynamokv bucket set sessions --ttl 30m --max-age 12h --conflicts last-write-wins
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
        """GET /me returns the logged-in user."""
        session = store.get("sessions", self.key()).current
        if session is None:
            return self.respond(401, "log in first")
        try:
            store.renew("sessions", self.key())
        except DynamoError as error:
            if error.code == "key_not_found":
                return self.respond(401, "log in first")
            # After any other error the session is still valid, and the next request will renew it.
        self.respond(200, session.json()["user"])

    def do_POST(self):
        """POST /login starts a session for the user named in the body. A real service checks the password here."""
        user = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        token = secrets.token_hex(32)
        store.put_blind("sessions", session_key(token), {"user": user})
        self.respond(200, "welcome", f"session={token}; HttpOnly; SameSite=Lax; Path=/")

    def do_DELETE(self):
        """DELETE /login ends the session. A failed delete is reported, so the user knows to retry."""
        store.delete("sessions", self.key())
        self.respond(200, "goodbye", "session=; Max-Age=0; Path=/")

    def key(self):
        cookies = (self.headers.get("Cookie") or "").split("; ")
        return session_key(next((cookie[8:] for cookie in cookies if cookie.startswith("session=")), ""))

    def respond(self, status, text, cookie=None):
        self.send_response(status)
        if cookie:
            self.send_header("Set-Cookie", cookie)
        self.end_headers()
        self.wfile.write(f"{json.dumps(text)}\n".encode())

    def handle_one_request(self):
        try:
            super().handle_one_request()
        except DynamoError as error:
            self.respond(503 if error.retriable else 500, f"try again: {error}")


def session_key(token):
    """Hashes the token, so that someone who can list the bucket's keys cannot hijack a session."""
    return hashlib.sha256(token.encode()).hexdigest()


server = ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Service)
print(f"http://127.0.0.1:{server.server_port}", flush=True)
server.serve_forever()
