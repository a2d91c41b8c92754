project:
  name: min-warm
  packages:
    min-warm:
      actions:
        primes:
          function: primes.js
          runtime: nodejs:default
          annotations:
            min-warm: 1
