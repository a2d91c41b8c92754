project:
  name: shortener
  apps:
    short:
      entry: index.mjs
