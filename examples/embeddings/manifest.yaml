project:
  name: embeddings
  packages:
    tickets:
      actions:
        embed:
          function: embed
          runtime: python:3.11
          limits:
            memorySize: 512
