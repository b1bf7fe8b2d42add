"""Sends each line as a command, and prints a line for its answer. Tabs part the words."""

import os
import sys

import redis

client = redis.from_url(os.environ["REDIS_URL"])
# They would turn most answers into True or False.
client.response_callbacks.clear()
for line in sys.stdin:
    try:
        print(client.execute_command(*line.rstrip("\n").split("\t")))
    except redis.RedisError as error:
        print("error", error)
