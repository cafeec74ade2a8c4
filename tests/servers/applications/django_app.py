"""A Django application. checks.py describes its routes."""

import contextlib
import os
import sys
from urllib.parse import urlsplit

import django
import uvicorn
import waitress
from common import follow_manual, listener, unseen_insert
from django.conf import settings
from django.core.handlers.asgi import ASGIHandler
from django.core.handlers.wsgi import WSGIHandler
from django.db import IntegrityError, models, transaction
from django.http import JsonResponse, StreamingHttpResponse
from django.urls import path

url, variants = urlsplit(os.environ["URL"]), sys.argv[1:]
if "pymysql" in variants:
    import pymysql

    pymysql.install_as_MySQLdb()
database = {"ENGINE": f"django.db.backends.{url.scheme}", "NAME": url.path[1:], "HOST": url.hostname, "PORT": url.port}
database |= {
    "USER": url.username,
    "PASSWORD": url.password,
    "CONN_MAX_AGE": 0 if {"asgi", "pool"} & {*variants} else None,
}
own = {"MIDDLEWARE": [], "DATABASES": {"default": database | {"OPTIONS": {"pool": True} if "pool" in variants else {}}}}
follow_manual(own)
logging = {"version": 1, "handlers": {"all": {"class": "logging.StreamHandler"}}, "root": {"handlers": ["all"]}}
logging["disable_existing_loggers"] = False
settings.configure(ROOT_URLCONF=__name__, LOGGING=logging, MIDDLEWARE=own["MIDDLEWARE"], DATABASES=own["DATABASES"])
django.setup()


class Item(models.Model):
    name = models.CharField(max_length=60, primary_key=True)

    class Meta:
        app_label, db_table = "shop", "item"


class Located(models.Model):
    name = models.CharField(max_length=60, primary_key=True)
    port = models.IntegerField()

    class Meta:
        app_label, db_table = "shop", "located"


def read(name):
    return [row.port for row in Located.objects.filter(name=name)]


def plain(name):
    Item.objects.create(name=name)


def late(name):
    yield "null"
    plain(name)


def mixed(name):
    plain(f"{name}-seen")
    unseen_insert(name)


def semantics(name):
    with transaction.atomic():
        seen = [len(read(name))]
        plain(name)
        with contextlib.suppress(KeyError), transaction.atomic():
            plain(f"{name}-savepoint")
            raise KeyError
        seen += [len(read(name)), Item.objects.filter(name=name).update(name=name)]
    try:
        with transaction.atomic():
            plain(f"{name}-undone")
            plain(name)
    except IntegrityError as error:
        seen.append(str(error).replace(name, ""))
    return [*seen, Item.objects.filter(name__startswith=name).count()]


ROUTES = {"transaction": transaction.atomic(plain), "unseen": unseen_insert}


def view(request, route, name):
    if route == "late":
        return StreamingHttpResponse(late(name))
    return JsonResponse((ROUTES.get(route) or globals()[route])(name), safe=False)


urlpatterns = [path("<route>/<name>", view)]
if "asgi" in variants:
    uvicorn.Server(uvicorn.Config(ASGIHandler(), lifespan="off", log_level="error")).run([listener()])
else:
    waitress.serve(WSGIHandler(), sockets=[listener()], _quiet=True)
