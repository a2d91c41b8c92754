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
            retry:
              max: 2
              backoff: 100ms
