"""Reads one tab-separated command per line from standard input, and prints one line per reply."""

import os
import sys

import redis

client = redis.from_url(os.environ["REDIS_URL"])
# The callbacks would convert most replies to True or False.
client.response_callbacks.clear()
for line in sys.stdin:
    try:
        print(client.execute_command(*line.rstrip("\n").split("\t")))
    except redis.RedisError as error:
        print("error", error)
