"""Django's test runner on a database that exists already: `manage.py test --keepdb`."""

import os

import django
from django.conf import settings

from steps import step

ACCESS = {name: os.environ[f"VT_{name}"] for name in ("HOST", "PORT", "USER", "PASSWORD")}
NAME = {"NAME": os.environ["VT_DATABASE"]}
settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.mysql", "TEST": NAME, **NAME, **ACCESS}},
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"],
)
django.setup()

from django.contrib.auth.models import Group  # noqa: E402
from django.test import TestCase, TransactionTestCase  # noqa: E402
from django.test.runner import DiscoverRunner  # noqa: E402


class BeginsEmpty:
    def test_first(self):
        Group.objects.create(name="staff")
        self.assertEqual(Group.objects.count(), 1)

    test_second = test_first


class RolledBack(BeginsEmpty, TestCase):
    pass


class Flushed(BeginsEmpty, TransactionTestCase):
    pass


class Runner(DiscoverRunner):
    def suite_result(self, suite, result, **_):
        return result.testsRun, result.wasSuccessful()


@step
def first_run():
    yield Runner(keepdb=True, interactive=False, verbosity=0).run_tests(["__main__"])


@step
def second_run():
    yield from first_run()
