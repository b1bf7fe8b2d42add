"""Adds products to a cart of the shop, and prints the cart: python3 cart.py USER [PRODUCT…]

cart.js describes the format of a cart.
"""

import os
import sys
import uuid

from dynamokv import DynamoClient

NODES = "http://127.0.0.1:8081,http://127.0.0.1:8082,http://127.0.0.1:8083"
client = DynamoClient(os.environ.get("DYNAMOKV_ENDPOINTS", NODES).split(","))


def merge(siblings):
    """Keeps the lines that any sibling has and no sibling has removed. A new cart has no siblings."""
    lines, removed = {}, {}
    for sibling in siblings:
        version = sibling.json()
        lines |= version["lines"]
        removed |= version["removed"]
    return {"lines": {id: product for id, product in lines.items() if id not in removed}, "removed": removed}


def add(user, product):
    # Chosen outside the callback, which update() may call more than once.
    line_id = str(uuid.uuid4())

    def with_line(siblings):
        cart = merge(siblings)
        cart["lines"][line_id] = product
        return cart

    client.update("shop-carts", user, with_line)


user, *products = sys.argv[1:]
for product in products:
    add(user, product)
entry = client.get("shop-carts", user)
if len(entry.siblings) > 1:
    print(f"merged {len(entry.siblings)} siblings")
print(*sorted(merge(entry.siblings)["lines"].values()))
