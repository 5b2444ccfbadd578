import os

SECRET_KEY = "only-for-this-example"
ALLOWED_HOSTS = ["localhost", "127.0.0.1"]
INSTALLED_APPS = ["invites"]
ROOT_URLCONF = "invites.urls"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
# The driver reads PGHOST and PGUSER itself. CONN_MAX_AGE keeps a connection between jobs, as between requests.
DATABASES = {
    "default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"], "CONN_MAX_AGE": 600}
}
WEIR_URL = os.environ.get("WEIR_URL", "redis://127.0.0.1:7000/1")
