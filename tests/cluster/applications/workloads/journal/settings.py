"""The site's settings. Files go to the working directory."""

import json
import os

import django
import pymysql

from .steady import STEADY

pymysql.install_as_MySQLdb()
STEADY.install(django.__version__)

DATABASES = {"default": {"ENGINE": "django.db.backends.mysql", "OPTIONS": {"charset": "utf8mb4"}, **json.loads(os.environ["JOURNAL_DATABASE"])}}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
MIGRATION_MODULES = {"journal": "journal_migrations"}
INSTALLED_APPS = [
    "journal",
    *(f"wagtail.{it}" for it in ("contrib.redirects", "sites", "users", "snippets", "documents", "images", "search", "admin")),
    "wagtail",
    "taggit",
    *(f"django.contrib.{it}" for it in ("auth", "contenttypes", "sessions", "messages", "staticfiles")),
]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
    "wagtail.contrib.redirects.middleware.RedirectMiddleware",
]
PROCESSORS = ["django.template.context_processors.request", "django.contrib.auth.context_processors.auth"]
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True, "OPTIONS": {"context_processors": PROCESSORS}}]
ROOT_URLCONF = "journal.urls"
SECRET_KEY = "only for this test"
ALLOWED_HOSTS = ["testserver"]
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
USE_TZ = True
TIME_ZONE = "UTC"
STATIC_URL = "/static/"
MEDIA_ROOT = os.path.abspath("media")
WAGTAIL_SITE_NAME = "Journal"
WAGTAILADMIN_BASE_URL = "http://testserver"

# Nothing is fetched or sent.
WAGTAIL_ENABLE_UPDATE_CHECK = False
WAGTAIL_GRAVATAR_PROVIDER_URL = None
EMAIL_BACKEND = "django.core.mail.backends.locmem.EmailBackend"
