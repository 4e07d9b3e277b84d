"""Receivers with TLS on loopback: three SMTP servers and one HTTPS server.

Arguments: the certificate, its key, and the ports for plain SMTP, STARTTLS, implicit TLS and HTTPS.
Prints "ready", and then one line of JSON for each mail.
"""

import email
import email.policy
import http.server
import json
import ssl
import sys

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult

certificate, key, *ports = sys.argv[1:]
plain, starttls, implicit, https = map(int, ports)
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain(certificate, key)


class Mailbox:
    async def handle_DATA(self, server, session, envelope):
        mail = email.message_from_bytes(envelope.content, policy=email.policy.default)
        record = {
            "tls": server.transport.get_extra_info("ssl_object") is not None,
            "login": bool(session.authenticated),
            "to": envelope.rcpt_tos,
            "subject": mail["subject"],
            "body": mail.get_content(),
        }
        sys.stdout.write(json.dumps(record) + "\n")
        sys.stdout.flush()
        return "250 OK"


def authenticate(server, session, envelope, mechanism, data):
    is_right = (data.login, data.password) == (b"ann@example.com", b"canary password")
    return AuthResult(success=is_right, handled=False)


class Hook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *arguments):
        pass


login = {"authenticator": authenticate, "auth_required": True}
for port, options in [
    (plain, {}),
    (starttls, {"tls_context": tls, "require_starttls": True, **login}),
    # aiosmtpd recognises only STARTTLS as encryption.
    (implicit, {"ssl_context": tls, "auth_require_tls": False, **login}),
]:
    names = {"hostname": "127.0.0.1", "server_hostname": "localhost"}
    Controller(Mailbox(), port=port, ready_timeout=60, **names, **options).start()

server = http.server.HTTPServer(("127.0.0.1", https), Hook)
server.socket = tls.wrap_socket(server.socket, server_side=True)
print("ready", flush=True)
server.serve_forever()
