"""Adds products to a cart of the shop, and prints the cart: python3 cart.py USER [PRODUCT…]"""

import os
import sys

from dynamokv import DynamoClient

NODES = "http://127.0.0.1:8081,http://127.0.0.1:8082,http://127.0.0.1:8083"
client = DynamoClient(os.environ.get("DYNAMOKV_ENDPOINTS", NODES).split(","))

user, *products = sys.argv[1:]
cart = client.document("shop-carts.doc", user)
for product in products:
    cart.increment(product)
print(cart.get() or {})
