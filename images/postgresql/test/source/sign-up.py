"""sign-up.py URI: a Django application that migrates its schema and registers a user."""

import sys
from uuid import uuid4

import dj_database_url
import django
from django.conf import settings
from django.core.management import call_command

apps = ["django.contrib.auth", "django.contrib.contenttypes", "django.contrib.sessions"]
settings.configure(DATABASES={"default": dj_database_url.parse(sys.argv[1])}, INSTALLED_APPS=apps)
django.setup()
call_command("migrate", verbosity=0)
django.apps.apps.get_model("auth", "User").objects.create(username=str(uuid4()))
