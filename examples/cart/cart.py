"""Adds items to a cart: python3 cart.py CART ITEM…"""

import os
import sys

from dynamokv import DynamoClient

NODES = "http://127.0.0.1:8081,http://127.0.0.1:8082,http://127.0.0.1:8083"
client = DynamoClient(os.environ.get("DYNAMOKV_ENDPOINTS", NODES).split(","))
cart, *items = sys.argv[1:]


def merge(siblings):
    """Receives the key's siblings: none for a new cart, several after concurrent writes."""
    if len(siblings) > 1:
        print(f"merging {len(siblings)} versions of the cart", file=sys.stderr)
    return sorted({item for sibling in siblings for item in sibling.json()} | set(items))


entry = client.update("carts", cart, merge)
print(*entry.current.json())
