import os

import dj_database_url

# Whisp passes on only the requests for the app's own host names.
ALLOWED_HOSTS = ["*"]
SECRET_KEY = os.environ.get("SECRET_KEY")
INSTALLED_APPS = ["words"]
ROOT_URLCONF = "words.urls"
DATABASES = {"default": dj_database_url.config(conn_max_age=600, conn_health_checks=True)}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
CELERY_BROKER_URL = os.environ.get("REDIS_URL")
