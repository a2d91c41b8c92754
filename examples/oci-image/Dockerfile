FROM python:3.12-slim
COPY server.py /app/server.py
ENV GREETING=Hello
CMD ["python3", "/app/server.py"]
