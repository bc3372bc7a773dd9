"""The shop's visitors. `visit.py ROUNDS` requests random pages, and prints a line per round."""

import random
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection

PRODUCTS = 1000
VISITORS = 4


def browse(pages: int) -> Counter[str]:
    outcomes: Counter[str] = Counter()
    with closing(HTTPConnection("127.0.0.1", 8000)) as shop:
        for _ in range(pages):
            product = random.randrange(PRODUCTS)
            shop.request("GET", f"/products/{product}")
            response = shop.getresponse()
            if not response.read().startswith(f"<h1>Product {product}</h1>".encode()):
                sys.exit(f"the shop did not serve product {product}")
            outcomes[response.headers["X-Cache"]] += 1
    return outcomes


if __name__ == "__main__":
    with ThreadPoolExecutor(VISITORS) as pool:
        for _ in range(int(sys.argv[1])):
            seen = sum(pool.map(browse, [PRODUCTS // VISITORS] * VISITORS), Counter[str]())
            counts = "  ".join(f"{name} {seen[name]:4}" for name in ("hit", "miss", "unavailable"))
            print(f"{counts}  hit ratio {seen['hit'] / seen.total():.0%}", flush=True)
