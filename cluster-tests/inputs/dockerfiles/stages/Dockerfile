ARG NODE
ARG PYTHON
FROM $NODE AS frontend
RUN node -p "'built by ' + process.release.name" > /page.txt

FROM $PYTHON
WORKDIR /srv
COPY --from=frontend /page.txt .
USER 1000
EXPOSE 9100
CMD ["/python3", "-I", "-S", "serve.py"]
COPY serve.py .
