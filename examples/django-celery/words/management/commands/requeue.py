from django.core.management.base import BaseCommand

from words.models import Job
from words.tasks import count_words


class Command(BaseCommand):
    help = "Queues the unfinished jobs again, in case their worker was lost with its machine."

    def handle(self, *args: object, **options: object) -> None:
        ids = list(Job.objects.filter(words=None).values_list("id", flat=True))
        for job_id in ids:
            count_words.delay(job_id)
        self.stdout.write(f"Queued {len(ids)} jobs.")
