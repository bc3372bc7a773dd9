"""The web shop of docs/tutorial.md, which caches its product pages."""

import random
import re
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import redis  # type: ignore[import-not-found]

cache = redis.Redis.from_url("redis://cache:6380", socket_connect_timeout=0.5, socket_timeout=0.5)


def render(product: int) -> bytes:
    """Makes up a page of about 30 KB, in place of a database query and a template."""
    time.sleep(0.005)
    rng = random.Random(product)
    offers = "".join(
        f'<li class="offer"><a href="/sellers/{rng.getrandbits(64):x}">Visit this seller</a> '
        f'<span class="price">{rng.random() * 100:.2f} EUR</span> <button>Buy</button></li>\n'
        for _ in range(215)
    )
    return f"<h1>Product {product}</h1>\n<ul>\n{offers}</ul>\n".encode()


def product_page(product: int) -> tuple[bytes, str]:
    key = f"page:{product}"
    page = None
    try:
        if page := cache.get(key):
            return page, "hit"
        page = render(product)
        cache.set(key, page, ex=3600)
        return page, "miss"
    except redis.RedisError:
        return page or render(product), "unavailable"


class Shop(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        match = re.fullmatch(r"/products/([0-9]{1,9})", self.path)
        if not match:
            self.send_error(404, "Try /products/7")
            return
        page, outcome = product_page(int(match[1]))
        self.send_response_only(200)
        self.send_header("Content-Type", "text/html")
        self.send_header("Content-Length", str(len(page)))
        self.send_header("X-Cache", outcome)
        self.end_headers()
        self.wfile.write(page)


if __name__ == "__main__":
    ThreadingHTTPServer(("", 8000), Shop).serve_forever()
