# yaml-language-server: $schema=./.manifest.schema.json
# `whisp dev` runs this project locally and redeploys it on every save. `whisp deploy` deploys it to your host.
project:
  name: PROJECT_NAME
  packages:
    PROJECT_NAME:
      actions:
        greet:
          function: actions/greet.js
          runtime: nodejs:default
          # Anybody can call a web action over HTTP, without a key.
          web: true
          # The action gets these with the caller's arguments. With `web: true`, callers cannot override them.
          inputs:
            salutation: Hello
