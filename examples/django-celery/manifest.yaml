project:
  name: words
  apps:
    words:
      probe: /
      secrets: [DATABASE_URL, REDIS_URL, SECRET_KEY]
      schedules:
        requeue:
          cron: "* * * * *"
          command: python manage.py requeue
