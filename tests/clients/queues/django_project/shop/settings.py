import os

INSTALLED_APPS = ["shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
OPTIONS = {"url": os.environ["WEIR_URL"], "attempts": 2, "backoff": "1ms", "on_commit": True}
TASKS = {
    "default": {"BACKEND": "weir_queue.django.WeirBackend", "QUEUES": ["default", "mail"], "OPTIONS": OPTIONS},
    "brief": {"BACKEND": "weir_queue.django.WeirBackend", "QUEUES": ["brief"], "OPTIONS": OPTIONS | {"timeout": "100ms"}},
}
