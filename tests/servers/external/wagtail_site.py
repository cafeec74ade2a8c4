"""Uses the project of `wagtail start` in the working directory, on whichever database its settings name."""

import datetime
import decimal
import os
import sys
import uuid
from pathlib import Path

import django

# The fields that Wagtail's own models lack.
MODEL = """
from django.db import models


class Visit(models.Model):
    id = models.UUIDField(primary_key=True)
    page = models.ForeignKey("wagtailcore.Page", models.CASCADE)
    previous = models.ForeignKey("self", models.CASCADE, null=True)
    address = models.GenericIPAddressField()
    at = models.TimeField()
    took = models.DurationField()
    size = models.PositiveBigIntegerField()
    price = models.DecimalField(max_digits=8, decimal_places=2)
    raw = models.BinaryField()
    details = models.JSONField()

    class Meta:
        constraints = [models.UniqueConstraint(fields=["page", "address"], name="one_visit")]
        indexes = [models.Index(fields=["at"], name="by_time")]
"""


def install():
    manage("makemigrations", "home")
    manage("migrate")


def migrate_again():
    """Later migrations find the constraints and indexes by name."""
    models = Path("home/models.py")
    text = models.read_text().replace("by_time", "by_hour").replace("one_visit", "single_visit")
    models.write_text(text.replace("max_digits=8", "max_digits=9"))
    os.execv(sys.executable, [sys.executable, __file__, "install"])


def manage(*arguments):
    from django.core.management import call_command

    call_command(*arguments, verbosity=0, interactive=False)


def use(name):
    from django.contrib.auth.models import Group, User
    from django.test import Client
    from home.models import HomePage, Visit
    from wagtail.models import Page

    def get(path, words=""):
        response = client.get(path, follow=True)
        assert response.status_code == 200 and words in response.text, (path, response)

    def post(path, **data):
        response = client.post(path, data)
        assert response.status_code == 302, (path, response.text)

    client = Client()
    User.objects.create_superuser(name, password="secret").groups.add(*Group.objects.all())
    post("/admin/login/", username=name, password="secret")
    home = Page.objects.get(depth=2)
    for slug in (name, f"{name}-gone"):
        add = f"/admin/pages/add/home/homepage/{home.pk}/"
        post(add, title=f"Voyage {slug} \N{SAILBOAT}", slug=slug, **{"action-publish": "1"})
        page, previous = HomePage.objects.get(slug=slug), None
        for address in ("10.0.0.1", "2001:db8::1"):
            previous = Visit.objects.create(
                id=uuid.uuid4(),
                page=page,
                previous=previous,
                address=address,
                at=datetime.time(23, 59, 1, 5),
                took=datetime.timedelta(days=2, microseconds=7),
                size=2**62,
                price=decimal.Decimal("1.50"),
                raw=b"\x00\xff",
                details={"tags": [name]},
            )
    post(f"/admin/pages/{page.pk}/delete/")
    page = HomePage.objects.get(slug=name)
    post(f"/admin/pages/{page.pk}/edit/", title=f"Harbour {name}", slug=name, **{"action-publish": "1"})
    for page in home.get_children():
        get(page.url, page.title)
        get(f"/admin/pages/{page.pk}/history/", "Published")
        get(f"/search/?query={page.slug}", page.title)
        visits = Visit.objects.filter(page=page, details__tags__0=page.slug, size=2**62)
        assert visits.filter(address="2001:db8::1", took__gt=datetime.timedelta(2)).count() == 1
    for path in ("", f"pages/{home.pk}/", "users/", "groups/", "reports/site-history/", "reports/aging-pages/"):
        get(f"/admin/{path}")
    get("/django-admin/auth/user/?is_staff__exact=1", "first")
    assert not Visit.objects.filter(page__slug__endswith="gone").exists()
    show()


def show():
    """Prints every row as the models give it, with its Python types. The search index differs by design."""
    from django.apps import apps

    def plain(value):
        if isinstance(value, dict):
            return sorted((key, plain(inner)) for key, inner in value.items())
        if isinstance(value, list | tuple):
            return [plain(inner) for inner in value]
        return bytes(value) if isinstance(value, memoryview) else value

    for model in apps.get_models(include_auto_created=True):
        if model._meta.app_label != "wagtailsearch":
            for line in sorted(ascii(plain(row)) for row in model._base_manager.values_list()):
                print("row", model._meta.label, line)


if __name__ == "__main__":
    models = Path("home/models.py")
    if "Visit" not in models.read_text():
        models.write_text(models.read_text() + MODEL)
    os.environ["DJANGO_SETTINGS_MODULE"] = "cms.settings.dev"
    django.setup()
    globals()[sys.argv[1]](*sys.argv[2:])
