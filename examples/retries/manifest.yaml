project:
  name: billing
  packages:
    billing:
      actions:
        charge:
          function: charge.js
          inputs:
            limit: 100
          annotations:
            # Keeps callers from raising the limit.
            final: true
            retry:
              max: 2
              backoff: 100ms
