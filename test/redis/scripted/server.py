"""Serves rate limiters and locks over HTTP, as ../scripted-libraries.test.ts describes."""

import os
from urllib.parse import parse_qsl

import limits
import redis
import redis_lock
import redlock
import waitress
from django.conf import settings
from django_redis.cache import RedisCache
from dogpile.cache import make_region

LIMIT = 20
DAY_SECONDS = 86_400

settings.configure()


def libraries_for(url):
    """Returns functions from a key to a boolean or to the actions of the lock that they have acquired."""
    client = redis.from_url(url)
    cache = RedisCache(url, {})
    storage = limits.storage.storage_from_string(url)
    manager = redlock.Redlock([url], retry_count=1, retry_delay=0.01)
    arguments = {"url": url, "distributed_lock": True, "thread_local_lock": False, "lock_timeout": DAY_SECONDS}
    region = make_region().configure("dogpile.cache.redis", arguments=arguments)

    def window(strategy):
        return lambda key: strategy(storage).hit(limits.RateLimitItemPerDay(LIMIT), key)

    def count(key):
        cache.add(key, 0, DAY_SECONDS)
        return cache.incr(key) <= LIMIT

    def lock_of(owner):
        def acquire(key):
            lock = owner.lock(key, timeout=DAY_SECONDS, thread_local=False)
            return lock.acquire(blocking=False) and {"extend": lambda: lock.extend(DAY_SECONDS), "release": lock.release}

        return acquire

    def with_redlock(key):
        lock = manager.lock(key, DAY_SECONDS * 1000)
        return lock and {"release": lambda: manager.unlock(lock)}

    def with_dogpile(key):
        mutex = region.backend.get_mutex(key)
        return mutex.acquire(wait=False) and {"release": mutex.release}

    def with_redis_lock(key):
        with redis_lock.Lock(client, key, expire=DAY_SECONDS):
            return True

    return {
        "limits fixed window": window(limits.strategies.FixedWindowRateLimiter),
        "limits moving window": window(limits.strategies.MovingWindowRateLimiter),
        "limits sliding window": window(limits.strategies.SlidingWindowCounterRateLimiter),
        "django-redis incr": count,
        "django-redis lock": lock_of(cache),
        "redis-py": lock_of(client),
        "redlock-py": with_redlock,
        "dogpile.cache": with_dogpile,
        "python-redis-lock": with_redis_lock,
    }


clients = [libraries_for(url) for url in os.environ["REDIS_URLS"].split()]
locks = {}


def answer(library, client, action, key):
    if action != "try":
        locks[client, key][action]()
    elif result := clients[int(client)][library](key):
        locks[client, key] = result
    else:
        return "false"
    return "true"


def application(environ, start_response):
    start_response("200 OK", [])
    try:
        return [answer(**dict(parse_qsl(environ["QUERY_STRING"]))).encode()]
    except Exception as error:
        return [str(error).encode()]


waitress.serve(application, host="127.0.0.1", port=os.environ["PORT"], threads=60, connection_limit=500)
