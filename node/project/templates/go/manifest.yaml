# `whisp dev` runs this project locally and redeploys it on every save. `whisp deploy` deploys it to your host.
project:
  name: PROJECT_NAME
  apps:
    PROJECT_NAME:
      # Your `go` compiles the module, and the executable is uploaded.
      kind: go
      env:
        SALUTATION: Hello
