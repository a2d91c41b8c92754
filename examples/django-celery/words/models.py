from django.db import models


class Job(models.Model):
    text = models.TextField()
    # Null until a worker has counted them.
    words = models.IntegerField(null=True)
