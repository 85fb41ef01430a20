"""A small Django application whose sessions and counter are in Redis, for redis_app.py.

    django_site.py ADDRESS    serves on port 8080 of this address, and finds Redis on its port 6379"""
import sys
from wsgiref.simple_server import make_server

import django  # type: ignore
from django.conf import settings  # type: ignore
from django.core.cache import caches  # type: ignore
from django.core.wsgi import get_wsgi_application  # type: ignore
from django.http import HttpRequest, JsonResponse  # type: ignore
from django.urls import path  # type: ignore

BACKEND = "django.core.cache.backends.redis.RedisCache"


def is_safe(cache: str) -> bool:
    """Another node has what was written. WAIT is about one connection: with one thread, the pool has no other."""
    return caches[cache]._cache.get_client(write=True).wait(1, 200) >= 1


def log_in(request: HttpRequest, name: str, seconds: int) -> JsonResponse:
    request.session["name"] = name
    request.session.set_expiry(seconds)
    request.session.save()
    request.session.modified = False  # or it is written again, after WAIT
    return JsonResponse({"session": request.session.session_key, "is_safe": is_safe("default")})


def log_out(request: HttpRequest) -> JsonResponse:
    request.session.flush()
    return JsonResponse({"is_safe": is_safe("default")})


def who(request: HttpRequest) -> JsonResponse:
    return JsonResponse({"name": request.session.get("name")})


def count(_: HttpRequest) -> JsonResponse:
    caches["counters"].incr("visits")
    return JsonResponse({"is_safe": is_safe("counters")})


urlpatterns = [path("in/<name>/<int:seconds>", log_in), path("out", log_out), path("who", who), path("count", count)]

if __name__ == "__main__":
    address = sys.argv[1]
    settings.configure(
        SECRET_KEY="for this test",
        ALLOWED_HOSTS=[address],
        ROOT_URLCONF=__name__,
        MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
        SESSION_ENGINE="django.contrib.sessions.backends.cache",
        CACHES={"default": {"BACKEND": BACKEND, "LOCATION": f"redis://{address}/1"},
                "counters": {"BACKEND": BACKEND, "LOCATION": f"redis://{address}/0"}})
    with make_server(address, 8080, get_wsgi_application()) as server:
        print(f"Django {django.get_version()}", flush=True)
        server.serve_forever()
