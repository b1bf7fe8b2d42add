"""A Django test app, configured by the how-to snippet in EXAMPLE. With an argument, it only exercises the cache."""

import os
import sys

import waitress
from django.conf import settings
from django.core.cache import cache
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

example = {}
exec(os.environ["EXAMPLE"], example)
settings.configure(
    ALLOWED_HOSTS=["127.0.0.1"],
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY=os.environ["SESSION_SECRET"],
    **{name: value for name, value in example.items() if name.isupper()},
)


def login(request, user):
    request.session["user"] = user
    return HttpResponse()


def name(request):
    return HttpResponse(request.session.get("user", "nobody"))


def visit(request):
    request.session["visits"] = request.session.get("visits", 0) + 1
    return HttpResponse(f"{request.session.get('user')} {request.session['visits']}")


def logout(request):
    request.session.flush()
    return HttpResponse()


urlpatterns = [path("login/<user>", login), path("name", name), path("visit", visit), path("logout", logout)]

if sys.argv[1:] == ["clear"]:
    cache.clear()
elif sys.argv[1:] == ["use"]:
    cache.set_many({"tea": "green", "jam": "red"}, 60)
    cache.delete("jam")
    cache.add("views", 1)
    print(cache.get("tea"), cache.get("jam", "gone"), cache.incr("views"))
else:
    waitress.serve(get_wsgi_application(), host="127.0.0.1", port=os.environ["PORT"], threads=32, connection_limit=500)
