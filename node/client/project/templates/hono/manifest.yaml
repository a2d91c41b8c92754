# yaml-language-server: $schema=./.manifest.schema.json
# `whisp dev` runs this project locally and redeploys it on every save. `whisp deploy` deploys it to your host.
project:
  name: PROJECT_NAME
  apps:
    PROJECT_NAME:
      # The host installs package.json and compiles the TypeScript.
      entry: src/index.ts
      env:
        SALUTATION: Hello
