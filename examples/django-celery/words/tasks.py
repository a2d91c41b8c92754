import os

from celery import Celery
from django.apps import apps

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "words.settings")
app = Celery("words")
app.config_from_object("django.conf:settings", namespace="CELERY")


@app.task
def count_words(job_id: int) -> None:
    job = apps.get_model("words.Job").objects.get(id=job_id)
    job.words = len(job.text.split())
    job.save(update_fields=["words"])
