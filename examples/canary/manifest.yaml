project:
  name: canary
  packages:
    shop:
      actions:
        price:
          function: price.js
          runtime: nodejs:default
