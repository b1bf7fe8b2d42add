"""Puts and gets in a pod that has the Secret of its user: python3 cart.py"""

from dynamokv import DynamoClient

client = DynamoClient.from_binding()
client.put(client.get("carts-1", "ada"), "pears")
print(client.get("carts-1", "ada").current.text())
