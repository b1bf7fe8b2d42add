"""Writes and reads a key from a pod that mounts a DynamoUser's Secret: python3 cart.py"""

from dynamokv import DynamoClient

client = DynamoClient.from_binding()
client.put("carts-1", "ada", "pears")
print(client.get("carts-1", "ada").value)
