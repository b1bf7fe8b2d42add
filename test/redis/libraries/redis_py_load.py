"""Writes and reads in ten threads, without `retry`, until its input ends. Prints what happened as JSON."""

import json
import os
import sys
import threading

import redis

client = redis.from_url(os.environ["REDIS_URL"])
is_over = threading.Event()
calls, failures = [0] * 10, []


def work(number):
    while not is_over.wait(0.1):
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
is_over.set()
for thread in threads:
    thread.join()
print(json.dumps({"calls": sum(calls), "failures": failures}))
