"""A small S3 server on loopback with one bucket, which has Object Lock and no bulk delete."""

import base64
import hashlib
import http.server
import socket
import struct
import threading
import urllib.parse


def error(status, code):
    return status, f"<Error><Code>{code}</Code><Message>No.</Message></Error>".encode(), {}


class Bucket(http.server.ThreadingHTTPServer):
    """`trouble(method, key)` says what becomes of a request. It returns None, an answer of
    `error`, "reset" before the work, "lost" for a reset after it, or "cut" for half an answer."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Request)
        self.objects, self.has_lock = {}, True
        self.trouble = lambda method, key: None
        self.environment = {
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{self.server_port}",
            "AWS_ALLOW_HTTP": "true",
            "AWS_ACCESS_KEY_ID": "made-up-id",
            "AWS_SECRET_ACCESS_KEY": "made-up-secret",
        }
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def __exit__(self, *error):
        self.shutdown()
        super().__exit__(*error)

    def put(self, key, body, headers):
        checksum = base64.b64encode(hashlib.sha256(body).digest()).decode()
        if headers["x-amz-checksum-sha256"] != (checksum if self.has_lock else None):
            return error(400, "InvalidRequest")
        if key in self.objects and "If-None-Match" in headers:
            return error(412, "PreconditionFailed")
        self.objects[key] = body
        return 200, b"", {}

    def get(self, key, wanted):
        data = self.objects.get(key)
        if data is None:
            return error(404, "NoSuchKey")
        if wanted is None:
            return 200, data, {}
        first, last = map(int, wanted.removeprefix("bytes=").split("-"))
        part = data[first : last + 1]
        return 206, part, {"Content-Range": f"bytes {first}-{first + len(part) - 1}/{len(data)}"}

    def list(self, prefix):
        rows = set()
        for key, data in self.objects.copy().items():
            folder, slash, _ = key.removeprefix(prefix).partition("/")
            if key.startswith(prefix) and slash:
                rows.add(f"<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")
            elif key.startswith(prefix):
                time = "<LastModified>2020-01-01T00:00:00Z</LastModified>"
                rows.add(f"<Contents><Key>{key}</Key><Size>{len(data)}</Size>{time}</Contents>")
        return 200, f"<ListBucketResult>{''.join(sorted(rows))}</ListBucketResult>".encode(), {}


class Request(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def serve(self):
        url = urllib.parse.urlsplit(self.path)
        key, query = url.path[len("/bucket/") :], dict(urllib.parse.parse_qsl(url.query))
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        method = "LIST" if "list-type" in query else self.command
        trouble = self.server.trouble(method, key)
        if trouble == "reset":
            return self.reset()
        is_refused = isinstance(trouble, tuple)
        status, answer, headers = trouble if is_refused else self.work(method, key, query, body)
        if trouble == "lost":
            return self.reset()
        self.send_response(status)
        usual = {"ETag": '"1"', "Last-Modified": self.date_time_string()}
        for header in {"Content-Length": len(answer), **usual, **headers}.items():
            self.send_header(*header)
        self.end_headers()
        self.close_connection = trouble == "cut"
        self.wfile.write(answer[: len(answer) // 2] if trouble == "cut" else answer)

    do_GET = do_PUT = do_POST = do_DELETE = serve

    def work(self, method, key, query, body):
        if method == "PUT":
            return self.server.put(key, body, self.headers)
        if method == "GET":
            return self.server.get(key, self.headers["Range"])
        if method == "LIST":
            return self.server.list(query.get("prefix", ""))
        if method == "DELETE":
            self.server.objects.pop(key, None)
            return 204, b"", {}
        return error(501, "NotImplemented")

    def reset(self):
        self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.connection.close()
        self.close_connection = True
