from django.http import HttpRequest, JsonResponse
from django.shortcuts import get_object_or_404
from django.urls import path
from django.views.decorators.http import require_POST

from .models import Job
from .tasks import count_words


def index(request: HttpRequest) -> JsonResponse:
    return JsonResponse({"title": "Word counter", "waiting": Job.objects.filter(words=None).count()})


@require_POST
def add_job(request: HttpRequest) -> JsonResponse:
    job = Job.objects.create(text=request.body.decode(errors="replace"))
    count_words.delay(job.id)
    return JsonResponse({"id": job.id}, status=201)


def show_job(request: HttpRequest, job_id: int) -> JsonResponse:
    return JsonResponse({"words": get_object_or_404(Job, id=job_id).words})


urlpatterns = [path("", index), path("jobs", add_job), path("jobs/<int:job_id>", show_job)]
