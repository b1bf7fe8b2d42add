"""Writes and reads in ten threads, without `retry`, until standard input closes. Prints the results as JSON."""

import json
import os
import sys
import threading

import redis

client = redis.from_url(os.environ["REDIS_URL"])
stop = threading.Event()
calls, failures = [0] * 10, []


def work(number):
    while not stop.wait(0.1):
        calls[number] += 2
        key, value = f"redis-py-{number}", str(calls[number]).encode()
        try:
            client.set(key, value, ex=60)
            assert client.get(key) == value
        except Exception as error:
            failures.append(repr(error))


threads = [threading.Thread(target=work, args=[number]) for number in range(len(calls))]
for thread in threads:
    thread.start()
sys.stdin.read()
stop.set()
for thread in threads:
    thread.join()
print(json.dumps({"calls": sum(calls), "failures": failures}))
