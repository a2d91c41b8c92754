# yaml-language-server: $schema=./.manifest.schema.json
# `whisp dev` runs this project locally and redeploys it on every save. `whisp deploy` deploys it to your host.
project:
  name: PROJECT_NAME
  apps:
    PROJECT_NAME:
      # The object `app` of main.py. The host installs requirements.txt.
      entry: main:app
      env:
        SALUTATION: Hello
