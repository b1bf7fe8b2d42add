"""Evaluates one call of the Python client for each line of input. See callers.ts."""

import json
import sys

from dynamokv import DynamoClient, DynamoError, Operation

client = DynamoClient(sys.argv[2:], ca_file=sys.argv[1] or None)


def merge(lists):
    return list({token for tokens in lists for token in tokens})


def batch(*args, **options):
    [result] = client.batch([Operation(*args, **options)])
    if result.error:
        raise result.error


for line in sys.stdin:
    expression, bucket, key, token = json.loads(line)
    try:
        reply = {"value": eval(expression)}
    except DynamoError as error:
        reply = {"error": {"message": error.message, "code": error.code, "maybeApplied": error.maybe_applied}}
    print(json.dumps(reply, default=repr), flush=True)
