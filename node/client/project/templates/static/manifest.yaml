# yaml-language-server: $schema=./.manifest.schema.json
# `whisp dev` runs this project locally and redeploys it on every save. `whisp deploy` deploys it to your host.
project:
  name: PROJECT_NAME
  apps:
    PROJECT_NAME:
      # The nodes serve these files themselves. With `spa: true`, pages that do not exist get index.html.
      static: public
